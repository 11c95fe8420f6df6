package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/leatlog/leat"
)

// output holds the consumer's results and the offsets they reflect.
type output struct {
	Balances map[string]int64 `json:"balances"` // in cents
	Applied  int              `json:"applied"`  // number of payments
	// Offsets holds the next offset to consume in each partition.
	Offsets map[string]leat.Offset `json:"offsets"`
}

// apply adds a payment to the balances and advances the partition's offset.
func (o *output) apply(r *leat.Record) error {
	name := partitionName(r.Topic, r.Partition)
	if r.Offset != o.Offsets[name] {
		return fmt.Errorf("%s: got offset %d, want %d", name, r.Offset, o.Offsets[name])
	}
	cents, err := strconv.ParseInt(string(r.Value), 10, 64)
	if err != nil {
		return fmt.Errorf("%s offset %d: %w", name, r.Offset, err)
	}
	o.Balances[string(r.Key)] += cents
	o.Applied++
	o.Offsets[name] = r.Offset + 1
	return nil
}

// load reads the output from file. If the file does not exist, the output is empty.
func load(file string) (*output, error) {
	o := &output{Balances: make(map[string]int64), Offsets: make(map[string]leat.Offset)}
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return o, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, o); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return o, nil
}

// save replaces the file atomically: after a crash, it holds either the old or the new output.
func (o *output) save(file string) error {
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(file), "balances-*.tmp")
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	err = errors.Join(err, f.Sync(), f.Close())
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return err
	}
	// Sync the directory to make the rename durable. Not every system supports this.
	d, err := os.Open(filepath.Dir(file))
	if err != nil {
		return err
	}
	_ = d.Sync()
	return d.Close()
}
