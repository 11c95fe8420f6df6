package deploy

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
)

// apiServer is a kube-apiserver without controllers or nodes. It validates and stores objects.
type apiServer struct {
	t               *testing.T
	url, kubeconfig string
	tls             *tls.Config
}

func startAPIServer(t *testing.T) *apiServer {
	dir, addrs, ca := t.TempDir(), addrtest.FreeN(t, 3), certtest.New(t)
	file := func(name string, text []byte) string { return write(t, filepath.Join(dir, name), string(text)) }
	_, cert, key := ca.Sign(t)
	admin, adminCert, adminKey := ca.Sign(t, func(c *x509.Certificate) { c.Subject.Organization = []string{"system:masters"} })
	caFile, keyFile := file("ca.pem", ca.PEM), file("key.pem", key)
	a := &apiServer{t: t, url: "https://" + addrs[0], tls: &tls.Config{RootCAs: ca.Pool, Certificates: []tls.Certificate{admin}}}
	a.kubeconfig = file("kubeconfig", fmt.Appendf(nil, `
clusters: [{name: test, cluster: {server: %q, certificate-authority: %q}}]
users: [{name: test, user: {client-certificate: %q, client-key: %q}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
`, a.url, caFile, file("admin.pem", adminCert), file("admin-key.pem", adminKey)))

	clients, peers := "http://"+addrs[1], "http://"+addrs[2]
	etcd := start(t, "etcd", command(t, "etcd", "--data-dir="+filepath.Join(dir, "etcd"), "--listen-client-urls="+clients, "--advertise-client-urls="+clients,
		"--listen-peer-urls="+peers, "--initial-advertise-peer-urls="+peers, "--initial-cluster=default="+peers))
	etcd.await(t, func() error {
		_, err := request(t.Context(), nil, "GET", clients+"/health", "")
		return err
	})
	host, port, err := net.SplitHostPort(addrs[0])
	require.NoError(t, err)
	server := start(t, "kube-apiserver", command(t, "kube-apiserver", "--etcd-servers="+clients,
		"--bind-address="+host, "--secure-port="+port, "--advertise-address="+host, "--endpoint-reconciler-type=none",
		"--tls-cert-file="+file("cert.pem", cert), "--tls-private-key-file="+keyFile, "--client-ca-file="+caFile, "--authorization-mode=RBAC",
		"--service-account-issuer="+a.url, "--service-account-key-file="+keyFile, "--service-account-signing-key-file="+keyFile,
		"--service-cluster-ip-range=10.96.0.0/24", "--disable-admission-plugins=ServiceAccount"))
	server.await(t, func() error {
		_, err := request(t.Context(), a.tls, "GET", a.url+"/readyz", "")
		return err
	})
	return a
}

// do sends a request that must succeed. Unknown fields are errors.
func (a *apiServer) do(method, path, body string) string {
	a.t.Helper()
	text, err := request(a.t.Context(), a.tls, method, a.url+path+"?fieldValidation=Strict", body)
	require.NoError(a.t, err, "%s %s", method, path)
	return text
}

const (
	core  = "/api/v1/namespaces/" + namespace
	batch = "/apis/batch/v1/namespaces/" + namespace
	apps  = "/apis/apps/v1/namespaces/" + namespace
)

// createPod creates a pod of a StatefulSet, because admission and most validation apply only to pods.
func (a *apiServer) createPod(set string) {
	a.t.Helper()
	pod := decode[struct {
		Spec struct{ Template map[string]map[string]any }
	}](a.t, a.do("GET", apps+"/statefulsets/"+set, "")).Spec.Template
	pod["metadata"]["generateName"] = set
	volumes, _ := pod["spec"]["volumes"].([]any) // may be absent
	pod["spec"]["volumes"] = append(volumes, decode[any](a.t, "{name: data, persistentVolumeClaim: {claimName: data}}"))
	a.do("POST", core+"/pods", "apiVersion: v1\nkind: Pod\n"+encode(a.t, pod))
}

func TestAPIServer(t *testing.T) {
	needs(t, "helm", "etcd", "kube-apiserver", "git", "tar")
	a := startAPIServer(t)
	a.do("POST", "/api/v1/namespaces", "metadata: {name: "+namespace+"}")

	_, example, _ := strings.Cut(read(t, "../docs/how-to/deployment.md"), "```yaml\napiVersion:")
	example, _, _ = strings.Cut(example, "```")
	service, set, _ := strings.Cut("apiVersion:"+example, "---\n")
	a.do("POST", core+"/services", service)
	a.do("POST", apps+"/statefulsets", set)
	a.createPod("orders")

	a.do("PUT", core, "metadata: {name: "+namespace+", labels: {pod-security.kubernetes.io/enforce: restricted}}")
	// A release of the first chart upgrades with its own values. Only the timeout of its readiness probe changes.
	first := t.TempDir()
	output(t, exec.Command("git", "-C", "..", "archive", "--output", first+"/chart.tar", "27ad065:deploy/"+chart))
	output(t, command(t, "tar", "-C", first, "-xf", first+"/chart.tar"))
	output(t, command(t, "helm", "install", "--kubeconfig", a.kubeconfig, "--namespace", namespace, "leat", first, "--set", secure+optional))
	type object struct{ Spec map[string]any }
	before := decode[object](t, a.do("GET", apps+"/statefulsets/leat", ""))
	containers := before.Spec["template"].(map[string]any)["spec"].(map[string]any)["containers"].([]any)
	containers[0].(map[string]any)["readinessProbe"].(map[string]any)["timeoutSeconds"] = 10
	output(t, helm(t, withImage, "upgrade", "--reuse-values", "--kubeconfig", a.kubeconfig, "leat"))
	require.Equal(t, before, decode[object](t, a.do("GET", apps+"/statefulsets/leat", "")))

	// Each upgrade also shows that no immutable field depends on these values.
	for _, values := range []string{secure + ",stopped=true", secure + uploaded, secure + optional + backedUp, open + backedUp} {
		output(t, helm(t, values, "upgrade", "--kubeconfig", a.kubeconfig, "leat"))
		a.createPod("leat")
	}
	a.do("GET", batch+"/cronjobs/leat-backup", "")
	claim, job, _ := strings.Cut(output(t, helm(t, secure+optional+backedUp+",job.command=backup restore /backup/leat,job.createClaim=true",
		"template", "--show-only=templates/job.yaml", "leat")), "\n---\n")
	a.do("POST", core+"/persistentvolumeclaims", claim)
	a.do("GET", core+"/persistentvolumeclaims/data-leat-0", "")
	pod := decode[object](t, a.do("POST", batch+"/jobs", job)).Spec["template"].(map[string]any)
	a.do("POST", core+"/pods", "metadata: {name: job}\n"+encode(t, map[string]any{"spec": pod["spec"]}))
	a.do("GET", "/apis/policy/v1/namespaces/"+namespace+"/poddisruptionbudgets/leat", "")
}
