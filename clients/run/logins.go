package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const logins = "logins"

// loginScenarios run against the target that requires authentication. Each client has its own user,
// which may read and write the topics, and read the groups, prefixed with its name. The scenarios
// in loginTopics need a topic.
var (
	loginScenarios = []string{"scram", "plain", "token", "no-write", "no-read", "no-group", "wrong-password"}
	loginTopics    = loginScenarios[:3]
)

// All users have only read access to readableTopic and only write access to writableTopic.
const (
	readableTopic = "readable"
	writableTopic = "writable"
)

const loginPassword = "of-all-clients"

// door holds the TLS and authentication material of the node and its clients.
type door struct {
	dir string
	key *ecdsa.PrivateKey // key of the node's certificate; also signs tokens

	tokens map[string]string // by client
}

// newLogins returns a leat node that requires TLS and authentication.
func newLogins(w *workshop, dir string) (*target, error) {
	d := &door{dir: filepath.Join(dir, logins), tokens: make(map[string]string)}
	if err := d.make(); err != nil {
		return nil, err
	}
	n := newNode(w, 1, d.file("data"), "--listen", "127.0.0.1:0", "--tls-cert", d.file("cert.pem"), "--tls-key", d.file("key.pem"),
		"--admin", "root", "--admin-password-file", d.file("password.txt"), "--token-keys", d.file("keys.json"))
	t := &target{name: logins, nodes: []*node{n}}
	t.prepare = func(ctx context.Context, chosen []*client) error { return d.letIn(ctx, w, t.bootstrap(), chosen) }
	t.env = d.env
	return t, nil
}

func (d *door) file(name string) string { return filepath.Join(d.dir, name) }

// make writes the certificate, key and credential files for the node and the clients.
func (d *door) make() (err error) {
	if err := os.Mkdir(d.dir, 0o755); err != nil {
		return err
	}
	if d.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return err
	}
	self := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "leat"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	cert, err := x509.CreateCertificate(rand.Reader, self, self, &d.key.PublicKey, d.key)
	if err != nil {
		return err
	}
	key, err := x509.MarshalPKCS8PrivateKey(d.key)
	if err != nil {
		return err
	}
	point, err := d.key.PublicKey.Bytes() // uncompressed point: 0x04, x, y
	if err != nil {
		return err
	}
	keys, err := json.Marshal(map[string]any{"keys": []any{map[string]string{
		"kty": "EC", "crv": "P-256", "kid": "test", "use": "sig", "x": text64(point[1:33]), "y": text64(point[33:])}}})
	if err != nil {
		return err
	}
	admin := fmt.Sprintf(`security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=%s
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="root" password="%s";
`, d.file("cert.pem"), loginPassword)
	for name, content := range map[string][]byte{
		"cert.pem":         pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		"key.pem":          pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		"keys.json":        keys,
		"password.txt":     []byte(loginPassword),
		"admin.properties": []byte(admin),
	} {
		err = errors.Join(err, os.WriteFile(d.file(name), content, 0o600))
	}
	return err
}

func text64(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

// token returns a JSON Web Token for user.
func (d *door) token(user string) (string, error) {
	now := time.Now()
	claims, err := json.Marshal(map[string]any{"sub": user, "iat": now.Unix(), "exp": now.Add(time.Hour).Unix()})
	if err != nil {
		return "", err
	}
	signed := text64([]byte(`{"alg":"ES256","kid":"test"}`)) + "." + text64(claims)
	hash := sha256.Sum256([]byte(signed))
	r, s, err := ecdsa.Sign(rand.Reader, d.key, hash[:])
	if err != nil {
		return "", err
	}
	var signature [64]byte
	r.FillBytes(signature[:32])
	s.FillBytes(signature[32:])
	return signed + "." + text64(signature[:]), nil
}

// env returns the authentication environment of a client's program. Package scenario documents all
// variables except LOGIN_ADMIN, the administrator's properties file.
func (d *door) env(c *client) []string {
	return []string{"LOGIN_CA=" + d.file("cert.pem"), "LOGIN_USER=" + c.name, "LOGIN_PASSWORD=" + loginPassword, "LOGIN_TOKEN=" + d.tokens[c.name],
		"LOGIN_ADMIN=" + d.file("admin.properties")}
}

// letIn creates the topics, users and ACLs with the leat CLI.
func (d *door) letIn(ctx context.Context, w *workshop, bootstrap string, chosen []*client) error {
	leat := func(args string, more ...string) error {
		command := append([]string{w.cached("bin", "leat"), "--brokers", bootstrap, "--command-config", d.file("admin.properties")}, strings.Fields(args)...)
		return w.do(w.dir, append(command, more...)...)
	}
	topics := []string{readableTopic, writableTopic}
	for _, c := range chosen {
		for _, s := range loginTopics {
			if slices.Contains(c.scenarios, s) {
				topics = append(topics, c.name+"-"+s)
			}
		}
	}
	errs := []error{
		leat("topic create", topics...),
		leat("acl allow * read topic:" + readableTopic),
		leat("acl allow * write topic:" + writableTopic),
	}
	for _, c := range chosen {
		token, err := d.token(c.name)
		d.tokens[c.name] = token
		errs = append(errs, err,
			leat("user set "+c.name+" --new-password-file", d.file("password.txt")),
			leat(fmt.Sprintf("acl allow %s read,write topic:%[1]s-*", c.name)),
			leat(fmt.Sprintf("acl allow %s read group:%[1]s-*", c.name)))
	}
	return errors.Join(append(errs, ctx.Err())...)
}
