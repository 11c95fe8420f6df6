package deploy

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// composeFiles maps each file to its number of nodes.
var composeFiles = map[string]int{"compose/single.yaml": 1, "compose/cluster.yaml": 3}

// service is a service in the output of docker-compose config.
type service struct {
	Build       *struct{ Context, Dockerfile string } // only of leat's nodes
	Command     []string
	Environment map[string]string
	Healthcheck struct{ Test []string }
	Ports       []struct {
		HostIP            string `yaml:"host_ip"`
		Target, Published string
	}
	Volumes []struct{ Type, Source, Target string }
}

func composeConfig(t *testing.T, file string) *exec.Cmd {
	return command(t, "docker-compose", "-f", file, "config")
}

func services(t *testing.T, file string) map[string]service {
	cmd := composeConfig(t, file)
	cmd.Env = append(cmd.Env, "LEAT_ADMIN_PASSWORD="+password)
	return decode[struct{ Services map[string]service }](t, output(t, cmd)).Services
}

func (s service) container(name string) container {
	c := container{hostname: name, names: []string{name}, args: s.Command}
	for name, value := range s.Environment {
		c.env = append(c.env, name+"="+value)
	}
	return c
}

func TestComposeConfig(t *testing.T) {
	needs(t, "docker-compose")
	im := buildImage(t)
	for file, want := range composeFiles {
		rejected(t, composeConfig(t, file), "choose a password")
		nodes := 0
		for name, s := range services(t, file) {
			for _, p := range s.Ports {
				require.Equal(t, "127.0.0.1", p.HostIP, name)
			}
			for _, v := range s.Volumes {
				if v.Type == "bind" {
					require.FileExists(t, v.Source)
				}
			}
			if s.Build != nil {
				nodes++
				require.FileExists(t, s.Build.Context+"/"+s.Build.Dockerfile)
				require.Equal(t, im.volume, s.Volumes[0].Target)
				im.check(t, s.container(name))
			}
		}
		require.Equal(t, want, nodes, file)
	}
}

// TestComposeNodes runs the nodes of each file, and uses them as the host and Prometheus would.
func TestComposeNodes(t *testing.T) {
	needs(t, "docker-compose")
	withEngine(t, func(e *engine) {
		for file, want := range composeFiles {
			nodes := services(t, file)
			maps.DeleteFunc(nodes, func(_ string, s service) bool { return s.Build == nil })
			published := map[string]string{}
			for name, s := range nodes {
				e.start(s.container(name))
				published[s.Ports[0].HostIP+":"+s.Ports[0].Published] = name + ":" + s.Ports[0].Target
			}
			for name, s := range nodes {
				in := e.running[name]
				in.await(t, func() error { return e.command(in, s.Healthcheck.Test[1:]...).Run() })
			}
			useFromHost(t, e, published)
			if want > 1 {
				scrape(t, e)
			}
			for name := range nodes {
				e.stop(name, time.Minute)
			}
		}
	})
}

// useFromHost produces to a cluster of which it can reach only the published ports.
func useFromHost(t *testing.T, e *engine, published map[string]string) {
	ctx, cancel := context.WithTimeout(t.Context(), hang)
	defer cancel()
	addrs := slices.Collect(maps.Keys(published))
	client, err := kgo.NewClient(kgo.SeedBrokers(addrs[0]), kgo.AllowAutoTopicCreation(),
		kgo.SASL(scram.Auth{User: "admin", Pass: password}.AsSha256Mechanism()),
		kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) { return e.dial(ctx, published[addr]) }))
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "orders"}).FirstErr())
	brokers, err := kadm.NewClient(client).ListBrokers(ctx)
	require.NoError(t, err)
	var advertised []string
	for _, b := range brokers {
		advertised = append(advertised, fmt.Sprintf("%s:%d", b.Host, b.Port))
	}
	require.ElementsMatch(t, addrs, advertised)
}

// scrape reads the metrics of the targets in prometheus.yaml, which must be the running nodes.
func scrape(t *testing.T, e *engine) {
	targets := decode[[]string](t, line(t, read(t, "compose/prometheus.yaml"), "      - targets: "))
	require.Len(t, targets, len(e.running))
	for _, target := range targets {
		name, port, _ := strings.Cut(target, ":")
		require.Contains(t, e.running, name)
		metrics, err := request(t.Context(), nil, "GET", "http://"+e.running[name].ip+":"+port+"/metrics", "")
		require.NoError(t, err)
		require.Contains(t, metrics, "leat_build_info")
	}
}

func TestComposeBucket(t *testing.T) {
	needs(t, "docker-compose")
	im, url := buildImage(t), "file://"+t.TempDir()
	config := func(file string, env ...string) *exec.Cmd {
		cmd := composeConfig(t, file)
		cmd.Env = slices.Concat(cmd.Env, env, []string{"LEAT_ADMIN_PASSWORD=" + password, "LEAT_BUCKET=" + url})
		return cmd
	}
	rejected(t, config("compose/single.yaml"), "choose a unique name")
	for file, nodes := range composeFiles {
		text := output(t, config(file, "LEAT_BUCKET_NAME=shop", "LEAT_BUCKET_TAKE_OVER=true", "AWS_ACCESS_KEY_ID=id"))
		for name, s := range decode[struct{ Services map[string]service }](t, text).Services {
			if s.Build != nil {
				require.Equal(t, "id", s.Environment["AWS_ACCESS_KEY_ID"])
				settings := im.check(t, s.container(name))
				require.Contains(t, settings, url)
				require.Equal(t, nodes == 1, strings.Contains(settings, `bucket-name: "shop"`), settings)
				require.NotContains(t, settings, "take-over")
			}
		}
	}
}
