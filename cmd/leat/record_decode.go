package main

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
)

// decodeWarningsMax bounds the warnings about records that are not decoded.
const decodeWarningsMax = 100

// decodeConfig holds the flags that decode Confluent's framing.
type decodeConfig struct {
	enabled  bool
	registry settings.RegistryConfig
}

func (c *decodeConfig) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&c.enabled, "decode", false, "decode keys and values that are in Confluent's schema format, and print them as JSON; Avro and Protobuf need a schema registry")
	c.registry.AddFlags(f, "which implies --decode")
}

// recordDecoder decodes the records that a command prints. It is not safe for concurrent use.
type recordDecoder struct {
	decode func([]byte) recordjson.Decoded // nil without --decode
	shapes topicShapes
	stderr io.Writer
	warned map[string]bool // by reason
}

// newRecordDecoder returns the decoder that the flags ask for, and a function that releases it. The environment
// alone does not enable decoding, so that it cannot change the output of a script.
func (a *app) newRecordDecoder(ctx context.Context, c decodeConfig) (d *recordDecoder, release func(), err error) {
	if c == (decodeConfig{}) {
		return &recordDecoder{shapes: make(topicShapes)}, func() {}, nil
	}
	c.registry.ApplyEnv(a.Getenv)
	registry, release, err := c.registry.Open()
	if err != nil {
		return nil, nil, err
	}
	ctx = context.WithoutCancel(ctx) // records that are printed after an interrupt are decoded too
	decode := func(b []byte) recordjson.Decoded { return recordjson.Decode(ctx, registry, b) }
	return &recordDecoder{decode: decode, shapes: make(topicShapes), stderr: a.Stderr, warned: make(map[string]bool)}, release, nil
}

// parts returns the decoded key and value.
func (d *recordDecoder) parts(r *kgo.Record) (key, value recordjson.Decoded) {
	if d.decode == nil {
		return key, value
	}
	// A small integer starts like a schema id.
	shapes := d.shapes[shapeTopic(r)]
	if !shapes.Key.Converts() {
		key = d.decode(r.Key)
	}
	if shapes.ValueText(r.Value) == nil {
		value = d.decode(r.Value)
	}
	return key, value
}

// hasKey reports whether a record has the key that a user has typed, by its shape or as it is decoded.
func (d *recordDecoder) hasKey(r *kgo.Record, text string) bool {
	key, _ := d.parts(&kgo.Record{Topic: r.Topic, Key: r.Key, Headers: r.Headers}) // the value may never be printed
	return adminclient.IsKey(d.shapes[shapeTopic(r)].Key, key.Or(r.Key), text)
}

// textRecord is a record whose key and value are replaced with their JSON, if they have any.
type textRecord struct {
	kgo.Record
	keySchemaID, valueSchemaID int32
	version                    int64 // set only by stream read
}

// text decodes a record for output that has no place for errors. It reports each reason once, on stderr.
func (d *recordDecoder) text(r *kgo.Record) textRecord {
	key, value := d.parts(r)
	out := textRecord{Record: *r, keySchemaID: key.SchemaID, valueSchemaID: value.SchemaID}
	shownKey, shownValue := d.shapes.shown(shapeTopic(r), r.Key, r.Value)
	out.Key, out.Value = key.Or(shownKey), value.Or(shownValue)
	d.warn(r, "key", key.Err)
	d.warn(r, "value", value.Err)
	return out
}

func (d *recordDecoder) warn(r *kgo.Record, part string, err error) {
	if err == nil || len(d.warned) == decodeWarningsMax || d.warned[err.Error()] {
		return
	}
	d.warned[err.Error()] = true
	fmt.Fprintf(d.stderr, "warning: topic %q partition %d offset %d: printing the %s as bytes: %s\n", r.Topic, r.Partition, r.Offset, part, cli.Escape(err.Error(), ""))
	if len(d.warned) == decodeWarningsMax {
		fmt.Fprintln(d.stderr, "warning: further reasons are not reported; --json has one for each record")
	}
}

// schemaID returns the id of a key or value that may not have been decoded, or -1.
func schemaID(decoded int32, b []byte) int64 {
	if decoded == 0 {
		decoded = recordjson.Decode(context.Background(), nil, b).SchemaID
	}
	return int64(cmp.Or(decoded, -1))
}
