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
	loginTopics    = []string{"scram", "plain", "token", share}
)

// All users have only read access to readableTopic and only write access to writableTopic.
const (
	readableTopic = "readable"
	writableTopic = "writable"
)

const loginPassword = "shared-password"

// credentials holds the TLS and authentication material of the node and its clients.
type credentials struct {
	dir string
	key *ecdsa.PrivateKey // key of the node's certificate; also signs tokens

	tokens map[string]string // by client
}

// newLogins returns a leat node that requires TLS and authentication.
func newLogins(w *workspace, dir string) (*target, error) {
	d := &credentials{dir: filepath.Join(dir, logins), tokens: make(map[string]string)}
	if err := d.create(); err != nil {
		return nil, err
	}
	n := newNode(w, 1, d.file("data"), "--listen", "127.0.0.1:0", "--tls-cert", d.file("cert.pem"), "--tls-key", d.file("key.pem"),
		"--admin", "root", "--admin-password-file", d.file("password.txt"), "--token-keys", d.file("keys.json"))
	t := &target{name: logins, nodes: []*node{n}}
	t.prepare = func(ctx context.Context, selected []*client) error {
		return d.grantAccess(ctx, w, t.bootstrap(), selected)
	}
	t.env = d.env
	return t, nil
}

func (d *credentials) file(name string) string { return filepath.Join(d.dir, name) }

// create writes the certificate, key and credential files for the node and the clients.
func (d *credentials) create() (err error) {
	if err := os.Mkdir(d.dir, 0o755); err != nil {
		return err
	}
	d.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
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
		"kty": "EC", "crv": "P-256", "kid": "test", "use": "sig", "x": base64URL(point[1:33]), "y": base64URL(point[33:])}}})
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

func base64URL(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

// token returns a JSON Web Token for user.
func (d *credentials) token(user string) (string, error) {
	now := time.Now()
	claims, err := json.Marshal(map[string]any{"sub": user, "iat": now.Unix(), "exp": now.Add(time.Hour).Unix()})
	if err != nil {
		return "", err
	}
	signed := base64URL([]byte(`{"alg":"ES256","kid":"test"}`)) + "." + base64URL(claims)
	hash := sha256.Sum256([]byte(signed))
	r, s, err := ecdsa.Sign(rand.Reader, d.key, hash[:])
	if err != nil {
		return "", err
	}
	var signature [64]byte
	r.FillBytes(signature[:32])
	s.FillBytes(signature[32:])
	return signed + "." + base64URL(signature[:]), nil
}

// env returns the authentication environment of a client's program. Package scenario documents all
// variables except LOGIN_ADMIN, the administrator's properties file.
func (d *credentials) env(c *client) []string {
	return []string{"LOGIN_CA=" + d.file("cert.pem"), "LOGIN_USER=" + c.name, "LOGIN_PASSWORD=" + loginPassword, "LOGIN_TOKEN=" + d.tokens[c.name],
		"LOGIN_ADMIN=" + d.file("admin.properties")}
}

// grantAccess creates the topics, users and ACLs with the leat CLI.
func (d *credentials) grantAccess(ctx context.Context, w *workspace, bootstrap string, selected []*client) error {
	leat := func(args string, more ...string) error {
		command := append([]string{w.cached("bin", "leat"), "--brokers", bootstrap, "--command-config", d.file("admin.properties")}, strings.Fields(args)...)
		return w.execute(w.dir, append(command, more...)...)
	}
	topics := []string{readableTopic, writableTopic}
	for _, c := range selected {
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
	for _, c := range selected {
		token, err := d.token(c.name)
		d.tokens[c.name] = token
		errs = append(errs, err,
			leat("user set "+c.name+" --new-password-file", d.file("password.txt")),
			leat(fmt.Sprintf("acl allow %s read,write topic:%[1]s-*", c.name)),
			leat(fmt.Sprintf("acl allow %s read group:%[1]s-*", c.name)))
	}
	return errors.Join(append(errs, ctx.Err())...)
}
