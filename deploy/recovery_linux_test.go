package deploy

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/certtest"
)

// installation is a release of the chart on an engine, with TLS, authentication and backups.
type installation struct {
	*engine
	ca      *certtest.Authority
	secrets secrets
}

// upgrade starts the pods of the release that are not running, and waits until all are ready.
func (i installation) upgrade(values string) []container {
	r := render(i.t, secure+backedUp+values)
	pods := r.pods(i.t, i.secrets)
	pods[0].names = append(pods[0].names, "leat.data.svc.cluster.local") // as the Service
	for _, c := range pods {
		if i.running[c.hostname] == nil {
			i.start(c)
		}
	}
	ready := r["StatefulSet/leat"].Spec.Template.Spec.Containers[0].Readiness.Get
	for _, c := range pods {
		in := i.running[c.hostname]
		in.await(i.t, func() error {
			_, err := request(i.t.Context(), nil, "GET", "http://"+r.address(i.t, in, ready.Port)+ready.Path, "")
			return err
		})
	}
	return pods
}

func (i installation) stopAll() {
	require.Empty(i.t, render(i.t, secure+",stopped=true").pods(i.t, i.secrets))
	for hostname := range i.running {
		i.stop(hostname, hang)
	}
}

// job runs the first command in docs/how-to/deployment.md that matches a pattern, and returns its output.
func (i installation) job(pattern string) string {
	m := regexp.MustCompile(`(?m)^\s*job '(` + pattern + `)' --set (\S+)`).FindStringSubmatch(read(i.t, "../docs/how-to/deployment.md"))
	require.NotNil(i.t, m, pattern)
	r := render(i.t, secure+backedUp+","+m[2], "--show-only=templates/job.yaml", "--set-literal=job.command="+m[1])
	return i.run(r["Job/"].Spec.Template.Spec.container(i.t, "job", i.secrets))
}

// cli runs a client command in the first pod.
func (i installation) cli(args string) (string, error) {
	args = "leat " + args + " --tls-ca /etc/leat/tls/ca.crt --user admin --password-file /etc/leat/auth/password"
	out, err := i.command(i.running["leat-0"], strings.Fields(args)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", args, err, out)
	}
	return string(out), err
}

// requireCluster requires the nodes and the records, and waits for three replicas of each partition.
func (i installation) requireCluster(pods []container, records [partitions][]string, nodes ...int32) {
	t := i.t
	t.Helper()
	client := newClient(t, i.engine, i.ca, pods, kgo.ConsumeTopics(topic))
	defer client.Close()
	i.running["leat-0"].await(t, func() error {
		m, err := kadm.NewClient(client).Metadata(t.Context(), topic)
		if err == nil && (fmt.Sprint(m.Brokers.NodeIDs()) != fmt.Sprint(nodes) || len(m.Topics[topic].Partitions) != partitions) {
			err = fmt.Errorf("want the nodes %v: %+v", nodes, m)
		}
		for _, p := range m.Topics[topic].Partitions {
			if len(p.ISR) != 3 || len(p.Replicas) != 3 {
				err = fmt.Errorf("want three replicas: %+v", p)
			}
		}
		return err
	})
	require.Equal(t, records, readAll(t, client))
}

// TestRecovery follows the procedures of docs/how-to/deployment.md: it backs up a release, recovers it from
// the loss of two volumes, removes a pod and adds it again, and restores the backup to new volumes.
func TestRecovery(t *testing.T) {
	needs(t, "helm")
	withEngine(t, func(e *engine) {
		ca := certtest.New(t)
		i := installation{e, ca, newSecrets(t, ca)}
		pods := i.upgrade("")
		client := newClient(t, e, ca, pods)
		_, err := kadm.NewClient(client).CreateTopic(t.Context(), partitions, -1, nil, topic)
		require.NoError(t, err)
		l := startLoad(t, client)
		l.awaitProgress(t)
		records := l.finish(t)
		client.Close()
		cron := render(t, secure+backedUp)["CronJob/leat-backup"]
		e.run(cron.Spec.Job.Spec.Template.Spec.container(t, "job", i.secrets))

		e.stop("leat-2", time.Minute) // the survivor stops last, so it has every record
		e.stop("leat-1", time.Minute)
		i.stopAll()
		e.deleteClaims("data-leat-1", "data-leat-2")
		require.Contains(t, i.job(`cluster recover --lost 2,3`), "Nothing was changed")
		i.job(`cluster recover .* --execute`)
		i.requireCluster(i.upgrade(""), records, 1, 1002, 1003)

		pods = i.upgrade(",replicas=4")
		for _, command := range []string{"cluster drain 4", "cluster remove 4"} {
			_, err := i.cli(command)
			require.NoError(t, err)
		}
		removed := e.running["leat-3"]
		_ = removed.cmd.Process.Kill() // it may have exited
		<-removed.done
		removed = e.start(pods[3])
		require.Error(t, removed.wait(t))
		require.Contains(t, removed.out.String(), "PersistentVolumeClaim")
		e.remove("leat-3")
		e.deleteClaims("data-leat-3")
		i.requireCluster(i.upgrade(",replicas=4"), records, 1, 1002, 1003, 1004)

		i.stopAll()
		e.deleteClaims("data-leat-0", "data-leat-1", "data-leat-2", "data-leat-3")
		i.job(`backup restore /.*`)
		i.requireCluster(i.upgrade(""), records, 1, 2, 3)
	})
}
