package properties

import (
	"os"
	"slices"
	"strings"
	"testing"
)

var typeNames = map[Type]string{Boolean: "BOOLEAN", String: "STRING", Int: "INT", Long: "LONG", Double: "DOUBLE", List: "LIST"}

// TestTablesMatchKafka compares the tables with Apache Kafka's DescribeConfigs output. Every Kafka
// property must be defined with the same type and node property, and Text properties with the same
// default. Any other property must be Old or specific to leat.
func TestTablesMatchKafka(t *testing.T) {
	text, err := os.ReadFile("testdata/kafka-4.3.1.txt")
	if err != nil {
		t.Fatal(err)
	}
	seen := make(map[string]bool)
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if f[0] == "#" {
			continue
		}
		seen[f[1]] = true
		p := Topic(f[1])
		if f[0] == "group" {
			p = Group(f[1])
		}
		switch {
		case p == nil:
			t.Errorf("%s is not known", f[1])
			continue
		case p.Old:
			t.Errorf("%s is not old", p.Name)
		case typeNames[p.Type] != f[3]:
			t.Errorf("%s is %s, want %s", p.Name, typeNames[p.Type], f[3])
		case f[4] != "-" && p.Node != f[4]:
			t.Errorf("%s comes from %s, want %s", p.Name, p.Node, f[4])
		}
		if value := strings.Trim(f[2], `"`); (p.Idle || p.Text && f[0] == "group") && p.Default != value {
			t.Errorf("%s is %s by default, want %s", p.Name, p.Default, value)
		}
	}
	for _, p := range slices.Concat(Topics, Groups) {
		if !seen[p.Name] && !p.Old && !strings.HasPrefix(p.Name, "leat.") && p.Name != DeadLetterTopic && p.Name != DeadLetterCopy { // KIP-1191 is newer
			t.Errorf("Kafka has no %s", p.Name)
		}
	}
}

func TestTables(t *testing.T) {
	for _, list := range [][]Property{Topics, Groups, Nodes} {
		if !slices.IsSortedFunc(list, func(a, b Property) int { return strings.Compare(a.Name, b.Name) }) {
			t.Errorf("not by name, from %s on", list[0].Name)
		}
		for _, p := range list {
			if p.Doc == "" || !strings.HasSuffix(p.Documentation(), ".") {
				t.Errorf("%s has the documentation %q", p.Name, p.Documentation())
			}
			if p.Default != "" && (p.Check(p.Default) != "" || p.Normal(p.Default) != p.Default) {
				t.Errorf("%s: the default %s is refused or shown as %s: %s", p.Name, p.Default, p.Normal(p.Default), p.Check(p.Default))
			}
		}
	}
}

func TestNormal(t *testing.T) {
	for _, tt := range []struct{ name, value, want string }{
		{"retention.ms", " 0077 ", "77"},
		{"retention.ms", "+5", "5"},
		{"retention.ms", "x", "x"},
		{"preallocate", "TRUE", "true"},
		{"preallocate", "yes", "yes"},
		{"cleanup.policy", " delete , compact", "delete,compact"},
		{"min.cleanable.dirty.ratio", "1", "1.0"},
		{"min.cleanable.dirty.ratio", ".5", "0.5"},
		{"min.cleanable.dirty.ratio", "0", "0.0"},
		{"min.cleanable.dirty.ratio", "0.0001", "1.0E-4"},
		{"min.cleanable.dirty.ratio", "0.000125", "1.25E-4"},
		{"min.cleanable.dirty.ratio", "0.001", "0.001"},
		{"min.cleanable.dirty.ratio", "NaN", "NaN"},
	} {
		if got := Topic(tt.name).Normal(tt.value); got != tt.want {
			t.Errorf("%s=%q: got %q, want %q", tt.name, tt.value, got, tt.want)
		}
	}
	if got := javaDouble(1.7976931348623157e308); got != "1.7976931348623157E308" {
		t.Errorf("got %s", got)
	}
}

func TestCheck(t *testing.T) {
	for _, tt := range []struct{ name, value, want string }{
		{"flush.messages", "1", ""},
		{"flush.messages", "0", "must be at least 1"},
		{"flush.ms", "-1", "must be at least 0"},
		{"flush.ms", "1.5", "must be an integer"},
		{"index.interval.bytes", "4294967296", "must be a 32-bit integer"},
		{"compression.gzip.level", "10", "must be from 1 to 9, or -1 for gzip's own default"},
		{"compression.lz4.level", "18", "must be at most 17"},
		{"preallocate", "maybe", "must be true or false"},
		{"unclean.leader.election.enable", "True", "must be false: to prevent data loss, a replica that lacks acknowledged records never becomes the leader"},
		{"remote.storage.enable", "false", ""},
		{"leader.replication.throttled.replicas", "*", ""},
		{"leader.replication.throttled.replicas", "", ""},
		{"leader.replication.throttled.replicas", "0:1, 2:3", ""},
		{"leader.replication.throttled.replicas", "0:1,2", "must be * or a list of partition:node, such as 0:1,1:2"},
		{"leader.replication.throttled.replicas", "0:-1", "must be * or a list of partition:node, such as 0:1,1:2"},
	} {
		if got := Topic(tt.name).Check(tt.value); got != tt.want {
			t.Errorf("%s=%q: got %q, want %q", tt.name, tt.value, got, tt.want)
		}
	}
	for value, ok := range map[string]bool{"latest": true, "by_duration:PT1H": true, "by_duration:PT.5S": true, "by_duration:P": false, "by_duration:PT": false, "first": false} {
		if got := Group("share.auto.offset.reset").Check(value); (got == "") != ok {
			t.Errorf("share.auto.offset.reset=%s: %q", value, got)
		}
	}
	if OfNode("log.retention.ms") != Topic("retention.ms") || OfNode(LeaderRate) != Node(LeaderRate) || OfNode("log.dirs") == nil || OfNode("nonsense") != nil {
		t.Error("wrong result for a node property lookup")
	}
}
