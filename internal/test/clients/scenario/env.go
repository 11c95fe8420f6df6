package scenario

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// Env is a program's configuration, read from environment variables.
type Env struct {
	Bootstrap   string   // BOOTSTRAP: comma-separated broker addresses
	Prefix      string   // PREFIX: prefix of this program's topics and groups
	Scenarios   []string // SCENARIOS: comma-separated names
	StartMillis int64    // START_MS: the timestamp of Sample(0)
	Replication int      // REPLICATION: replication factor of new topics

	FailoverRecords  int           // FAILOVER_RECORDS: number of records that failover sends
	FailoverInterval time.Duration // FAILOVER_MS: interval between those records
	FailoverGroup    string        // FAILOVER_GROUP: group that consumes them; may be empty

	Login *Login // nil without authentication
}

// Login holds a program's TLS settings and SASL credentials.
type Login struct {
	TLS       *tls.Config // trusts only the CA in the file LOGIN_CA
	Mechanism string      // SCRAM-SHA-512, PLAIN or OAUTHBEARER
	User      string      // LOGIN_USER
	Password  string      // LOGIN_PASSWORD
	Token     string      // LOGIN_TOKEN: for OAUTHBEARER
}

// Brokers returns Bootstrap as a list.
func (e Env) Brokers() []string { return strings.Split(e.Bootstrap, ",") }

// EnvFromOS reads the environment.
func EnvFromOS() (Env, error) {
	var e Env
	var err error
	number := func(name string) int64 {
		n, parseErr := strconv.ParseInt(os.Getenv(name), 10, 64)
		if parseErr != nil && err == nil {
			err = fmt.Errorf("environment variable %s: %w", name, parseErr)
		}
		return n
	}
	text := func(name string) string {
		s := os.Getenv(name)
		if s == "" && err == nil {
			err = fmt.Errorf("environment variable %s is not set", name)
		}
		return s
	}
	e.Bootstrap = text("BOOTSTRAP")
	e.Prefix = text("PREFIX")
	e.Scenarios = strings.Split(text("SCENARIOS"), ",")
	e.StartMillis = number("START_MS")
	e.Replication = int(number("REPLICATION"))
	e.FailoverRecords = int(number("FAILOVER_RECORDS"))
	e.FailoverInterval = time.Duration(number("FAILOVER_MS")) * time.Millisecond
	e.FailoverGroup = os.Getenv("FAILOVER_GROUP")
	if file := os.Getenv("LOGIN_CA"); file != "" {
		authority, readErr := os.ReadFile(file)
		if err == nil {
			err = readErr
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(authority)
		e.Login = &Login{TLS: &tls.Config{RootCAs: roots}, Mechanism: "SCRAM-SHA-512", User: text("LOGIN_USER"), Password: text("LOGIN_PASSWORD"), Token: text("LOGIN_TOKEN")}
	}
	return e, err
}
