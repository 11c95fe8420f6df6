package deploy

import (
	"crypto/x509"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/certtest"
)

const (
	chart     = "helm/leat"
	namespace = "data"

	withImage = "image.repository=example.com/leat,image.tag=test"
	secure    = withImage + ",tls.secretName=leat-tls,auth.secretName=leat-admin"
	open      = withImage + ",tls.insecure=true,auth.disabled=true"
	// optional sets the other values that an upgrade can change, except the ServiceMonitor.
	optional = ",replicas=5,metrics.enabled=true,antiAffinity=preferred,image.pullSecrets={pull},priorityClassName=system-cluster-critical," +
		"nodeSelector.disk=ssd,tolerations[0].operator=Exists,podLabels.team=a,podAnnotations.note=b,auth.admin=root," +
		"topologySpreadConstraints[0].maxSkew=1,topologySpreadConstraints[0].topologyKey=zone,topologySpreadConstraints[0].whenUnsatisfiable=ScheduleAnyway," +
		"extraArgs={--listener=outside.listen=:9094,--listener=outside.advertise=$(POD_NAME).example.com:9094}," +
		"extraEnv[0].name=LEAT_LOG_FORMAT,extraEnv[0].value=text,extraVolumes[0].name=more,extraVolumes[0].configMap.name=more," +
		"extraVolumeMounts[0].name=more,extraVolumeMounts[0].mountPath=/more"
	backedUp = ",backup.claimName=leat-backups"
	// uploaded is only rendered: no test uses these URLs.
	uploaded  = backedUp + ",bucket.url=file:///tiered,backup.bucket=file:///backups,bucket.secretName=aws,bucket.keySecretName=leat-keys"
	bucketKey = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
	monitored = ",metrics.enabled=true,metrics.serviceMonitor.enabled=true,metrics.serviceMonitor.labels.release=prometheus"
)

func helm(t *testing.T, values string, args ...string) *exec.Cmd {
	return command(t, "helm", append(args, chart, "--namespace", namespace, "--set", values)...)
}

// manifest has the fields of the chart's objects that the tests interpret.
type manifest struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		// Of a Service.
		PublishNotReady bool `yaml:"publishNotReadyAddresses"`
		// Of a ServiceMonitor.
		Endpoints []struct {
			Port, Scheme string
			TLS          struct {
				ServerName string `yaml:"serverName"`
			} `yaml:"tlsConfig"`
		}
		// Of a CronJob.
		Job struct {
			Spec struct{ Template struct{ Spec podSpec } }
		} `yaml:"jobTemplate"`
		// Of a StatefulSet; a Job has only the template.
		Replicas    int
		ServiceName string `yaml:"serviceName"`
		Policy      string `yaml:"podManagementPolicy"`
		Template    struct{ Spec podSpec }
	}
}

type podSpec struct {
	Hostname     string
	Account      string `yaml:"serviceAccountName"`
	GraceSeconds int    `yaml:"terminationGracePeriodSeconds"`
	Containers   []struct {
		Args []string
		Env  []struct {
			Name, Value string
			From        map[string]map[string]string `yaml:"valueFrom"`
		}
		EnvFrom []map[string]map[string]string `yaml:"envFrom"`
		Ports   []struct {
			Name   string
			Number int `yaml:"containerPort"`
		}
		Startup   probe `yaml:"startupProbe"`
		Liveness  probe `yaml:"livenessProbe"`
		Readiness probe `yaml:"readinessProbe"`
		Mounts    []struct {
			Name string
			Path string `yaml:"mountPath"`
		} `yaml:"volumeMounts"`
	}
	Volumes []struct {
		Name   string
		Secret struct {
			Name string `yaml:"secretName"`
		}
		Claim struct {
			Name string `yaml:"claimName"`
		} `yaml:"persistentVolumeClaim"`
	}
}

type probe struct {
	Get struct{ Path, Port string } `yaml:"httpGet"`
}

// release is the rendered chart, by kind and name.
type release map[string]manifest

func render(t *testing.T, values string, args ...string) release {
	r := release{}
	for text := range strings.SplitSeq(output(t, helm(t, values, append(args, "template", "leat")...)), "\n---\n") {
		m := decode[manifest](t, text)
		r[m.Kind+"/"+m.Metadata.Name] = m
	}
	return r
}

// secrets holds the keys of Secrets, by name.
type secrets map[string]map[string]string

// newSecrets returns the Secrets that docs/how-to/deployment.md asks for.
func newSecrets(t *testing.T, ca *certtest.Authority) secrets {
	_, cert, key := ca.Sign(t, func(c *x509.Certificate) {
		c.IPAddresses, c.DNSNames = nil, []string{"leat.data.svc.cluster.local", "*.leat-headless.data.svc.cluster.local"}
	})
	return secrets{
		"leat-tls":   {"tls.crt": string(cert), "tls.key": string(key), "ca.crt": string(ca.PEM)},
		"leat-admin": {"password": password},
		"leat-keys":  {"keys": bucketKey},
	}
}

// pods does the work of the StatefulSet controller: it names the pods and their claims.
func (r release) pods(t *testing.T, s secrets) (pods []container) {
	set := r["StatefulSet/leat"].Spec
	require.Equal(t, "Parallel", set.Policy, "the pods must start at once")
	require.True(t, r["Service/"+set.ServiceName].Spec.PublishNotReady, "the names of unready pods must resolve")
	for i := range set.Replicas {
		c := set.Template.Spec.container(t, fmt.Sprint("leat-", i), s)
		c.names = []string{fmt.Sprintf("%s.%s.%s.svc.cluster.local", c.hostname, set.ServiceName, namespace)}
		data := set.Template.Spec.Containers[0].Mounts[0]
		c.claims[data.Path] = data.Name + "-" + c.hostname
		pods = append(pods, c)
	}
	return pods
}

// container does the work of the kubelet: it expands a pod's variables and projects its Secrets.
func (p podSpec) container(t *testing.T, hostname string, s secrets) container {
	c, spec := container{hostname: hostname, files: map[string]string{}, claims: map[string]string{}}, p.Containers[0]
	var references []string
	expand := func(s string) string { return strings.NewReplacer(references...).Replace(s) }
	for _, v := range spec.Env {
		value := expand(v.Value)
		if v.From != nil {
			require.Equal(t, "metadata.name", v.From["fieldRef"]["fieldPath"])
			value = c.hostname
		}
		c.env, references = append(c.env, v.Name+"="+value), append(references, "$("+v.Name+")", value)
	}
	for _, arg := range spec.Args {
		c.args = append(c.args, expand(arg))
	}
	for _, m := range spec.Mounts {
		for _, v := range p.Volumes {
			if v.Name != m.Name {
				continue
			}
			for key, text := range s[v.Secret.Name] {
				c.files[m.Path+"/"+key] = text
			}
			if v.Claim.Name != "" {
				c.claims[m.Path] = v.Claim.Name
			}
		}
	}
	return c
}

// address returns the address of a pod's named port.
func (r release) address(t *testing.T, in *instance, port string) string {
	for _, p := range r["StatefulSet/leat"].Spec.Template.Spec.Containers[0].Ports {
		if p.Name == port {
			return fmt.Sprintf("%s:%d", in.ip, p.Number)
		}
	}
	t.Fatalf("no port is named %q", port)
	return ""
}

func TestChartRejectsValues(t *testing.T) {
	needs(t, "helm")
	for values, message := range map[string]string{
		"tls.insecure=true,auth.disabled=true":             "set image.repository",
		withImage + ",auth.secretName=a":                   "set either tls.secretName",
		withImage + ",tls.secretName=a":                    "set either auth.secretName",
		secure + ",tls.insecure=true":                      "set either tls.secretName",
		secure + ",auth.disabled=true":                     "set either auth.secretName",
		secure + ",metrics.serviceMonitor.enabled=true":    "requires metrics.enabled",
		secure + ",bucket.url=name":                        "url",
		secure + ",backup.bucket=file:///b":                "requires backup.claimName",
		secure + uploaded + ",bucket.url=file:///backups":  "another prefix",
		secure + ",extraArgs={--bucket-take-over}":         "must not be permanent",
		secure + ",extraEnv[0].name=LEAT_BUCKET_TAKE_OVER": "must not be permanent",
		secure + ",replicas=0":                             "replicas",
		secure + ",auth.secret=a":                          "secret",
		withImage + ",auth.secretName=a,tls.insecure=n":    "insecure",
	} {
		rejected(t, helm(t, values, "template", "leat"), message)
	}
}

func TestChartConfig(t *testing.T) {
	needs(t, "helm")
	im, s := buildImage(t), newSecrets(t, certtest.New(t))
	for _, values := range []string{secure, open, secure + optional + backedUp + monitored, open + optional + backedUp + monitored, secure + ",replicas=1,storage.className=ssd"} {
		output(t, helm(t, values, "lint", "--strict", "--kube-version=1.30.0"))
		r := render(t, values)
		require.Equal(t, im.volume, r["StatefulSet/leat"].Spec.Template.Spec.Containers[0].Mounts[0].Path)
		pods := r.pods(t, s)
		require.NotEmpty(t, pods)
		for _, c := range pods {
			settings := im.check(t, c)
			require.NotContains(t, settings, "$(")
			require.Contains(t, settings, `dir: "`+im.volume+"/")
			has := func(name string) bool {
				return slices.ContainsFunc(strings.Split(settings, "\n"), func(l string) bool { return strings.HasPrefix(l, name+": ") })
			}
			require.Equal(t, strings.HasPrefix(values, open), has("insecure"), settings)
			require.Equal(t, strings.HasPrefix(values, secure), has("admin"), settings)
			require.Equal(t, strings.HasSuffix(values, monitored), has("metrics"), settings)
		}
	}
}

func TestChartBucket(t *testing.T) {
	needs(t, "helm")
	im, s := buildImage(t), newSecrets(t, certtest.New(t))
	values := secure + uploaded + ",serviceAccountName=role,bucket.url=file://" + t.TempDir()
	output(t, helm(t, values, "lint", "--strict", "--kube-version=1.30.0"))
	for revision, takesOver := range []bool{false, true, false} { // helm template renders revision 1
		settings := im.check(t, render(t, fmt.Sprint(values, ",bucket.takeOverRevision=", revision)).pods(t, s)[0])
		require.Contains(t, settings, `bucket-name: "data/leat/leat-0"`)
		require.Contains(t, settings, "bucket-key-file: ")
		require.Equal(t, takesOver, strings.Contains(settings, "bucket-take-over"), settings)
	}

	r := render(t, values)
	require.NotContains(t, r, "CronJob/leat-backup")
	node, backup := r["StatefulSet/leat"].Spec.Template.Spec, r["Deployment/leat-backup"].Spec.Template.Spec
	require.Equal(t, 70, node.GraceSeconds)
	require.Equal(t, "/healthz", node.Containers[0].Startup.Get.Path)
	require.Equal(t, "data-leat-backup", backup.Hostname)
	require.Subset(t, backup.Containers[0].Args, []string{"/backup/leat", "--bucket=file:///backups", "--every=5m"})
	job := render(t, values+",job.command=backup list file:///backups", "--show-only=templates/job.yaml")["Job/"].Spec.Template.Spec
	require.Equal(t, []string{"backup", "list", "file:///backups"}, job.Containers[0].Args)
	for _, pod := range []podSpec{node, backup, job} {
		require.Equal(t, "role", pod.Account)
		require.Equal(t, "aws", pod.Containers[0].EnvFrom[0]["secretRef"]["name"])
		c := pod.container(t, "pod", s)
		require.Contains(t, c.env, "LEAT_BUCKET_KEY_FILE=/etc/leat/bucket/keys")
		require.Equal(t, bucketKey, c.files["/etc/leat/bucket/keys"])
	}
	require.Zero(t, render(t, values+",stopped=true")["Deployment/leat-backup"].Spec.Replicas)
}
