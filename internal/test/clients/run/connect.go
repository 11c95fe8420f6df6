package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
)

func connectPrograms(w *workspace) error {
	plugin := w.once("debezium", []string{w.path("debezium", "pom.xml")}, func() error {
		if err := os.RemoveAll(w.cached("debezium")); err != nil { // the worker would also load an earlier version
			return err
		}
		return w.maven("debezium", "dependency:copy-dependencies")
	})
	return errors.Join(plugin, consoleTools(w), javaProgram(w), postgresServer(w))
}

// connectWorker is a Kafka Connect worker in distributed mode, with exactly-once source support.
type connectWorker struct {
	*node
	t   *trial
	url string // of the REST API
}

// startConnect starts a worker against the trial's target.
func (t *trial) startConnect() *connectWorker {
	url := "http://" + t.freeAddrs(1)[0]
	// By default, the tasks of a killed worker stay unassigned for five minutes.
	config := fmt.Sprintf(`bootstrap.servers=%s
listeners=%s
plugin.path=%s
plugin.discovery=service_load
group.id=kafka-connect
exactly.once.source.support=enabled
scheduled.rebalance.max.delay.ms=0
config.storage.topic=kafka-connect-configs
offset.storage.topic=kafka-connect-offsets
status.storage.topic=kafka-connect-status
config.storage.replication.factor=-1
offset.storage.replication.factor=-1
status.storage.replication.factor=-1
key.converter=org.apache.kafka.connect.json.JsonConverter
key.converter.schemas.enable=false
value.converter=org.apache.kafka.connect.json.JsonConverter
value.converter.schemas.enable=false
`, t.target.bootstrap(), url, t.w.cached("debezium"))
	properties := filepath.Join(t.dir, "connect.properties")
	t.must(os.WriteFile(properties, []byte(config), 0o644))
	args := slices.Concat(jvm, []string{"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", t.w.cached("tools", "lib", "*"),
		"org.apache.kafka.connect.cli.ConnectDistributed", properties})
	n := &node{log: filepath.Join(t.dir, "connect.log"), args: args, stopStatus: 143} // the JVM's exit status after SIGTERM
	return &connectWorker{node: t.start(n), t: t, url: url}
}

// createConnector waits until the worker is ready, and creates a connector.
func (c *connectWorker) createConnector(name string, config map[string]string) {
	c.t.await("Kafka Connect to start", func() bool {
		_, err := c.call(http.MethodGet, "/health", nil)
		return err == nil
	})
	body, err := json.Marshal(config)
	c.t.must(err)
	_, err = c.call(http.MethodPut, "/connectors/"+name+"/config", body)
	c.t.must(err)
}

// requireNoFailure fails the trial if the worker reports a failed connector or task, which it would
// never restart.
func (c *connectWorker) requireNoFailure(connector string) {
	status, err := c.call(http.MethodGet, "/connectors/"+connector+"/status", nil)
	if err == nil && bytes.Contains(status, []byte(`"state":"FAILED"`)) { // a starting worker does not respond
		c.t.failf("connector %s failed: %s", connector, status)
	}
}

// call sends a request to the REST API, and returns the body of a successful response.
func (c *connectWorker) call(method, path string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(c.t.ctx, method, c.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, body)
	}
	return body, err
}
