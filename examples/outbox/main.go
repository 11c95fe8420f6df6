// Outbox stores a consumer's offsets atomically with its output, so that each record is applied
// exactly once, no matter when the program is killed.
//
//	go run ./examples/outbox
//
// A consumer group commits its offsets to the Log, so a program that crashes between writing its
// output and committing processes some records again. In this example, the output (account
// balances) and the offsets it reflects share one file that is replaced atomically, so they are
// consistent after a crash. With a database, they would be two tables updated in one transaction.
//
// This pattern is needed only for output outside the Log: a database, a file, or another service
// that can store offsets. For output to topics and tables, use Log.Process; examples/ledger shows
// transactions on tables.
//
// To demonstrate this, the program runs itself as a consumer subprocess and repeatedly kills the
// consumer between reading and writing. It exits with status 1 unless every balance is correct to
// the cent.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/leatlog/leat"
)

const (
	topic      = "payments"
	payments   = 20_000
	accounts   = 100
	kills      = 8
	batchLimit = 250
)

func main() {
	dir := flag.String("consume", "", "run as the consumer in this `directory` (internal use)")
	flag.Parse()
	err := error(nil)
	if *dir != "" {
		err = consume(context.Background(), *dir)
	} else {
		err = run(context.Background())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "outbox:", err)
		os.Exit(1)
	}
}

// run produces the payments, kills the consumer repeatedly, lets it finish, and checks the output.
func run(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "leat-outbox")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	want, err := produce(ctx, dir)
	if err != nil {
		return fmt.Errorf("producing: %w", err)
	}
	for range kills {
		if err := consumeAndKill(ctx, dir, 1+rand.IntN(8)); err != nil {
			return fmt.Errorf("consuming until killed: %w", err)
		}
	}
	if err := consumeAndKill(ctx, dir, 0); err != nil {
		return fmt.Errorf("consuming: %w", err)
	}

	got, err := load(outputFile(dir))
	if err != nil {
		return err
	}
	fmt.Printf("outbox: %d payments, applied %d after %d kills\n", payments, got.Applied, kills)
	if got.Applied != payments {
		return fmt.Errorf("%d payments were applied, want %d", got.Applied, payments)
	}
	for account, cents := range want {
		if got.Balances[account] != cents {
			return fmt.Errorf("account %s has %d cents, want %d", account, got.Balances[account], cents)
		}
	}
	return nil
}

// produce stores the payments and returns the expected balances.
func produce(ctx context.Context, dir string) (map[string]int64, error) {
	log, err := leat.Open(ctx, leat.Config{Dir: logDir(dir)})
	if err != nil {
		return nil, err
	}
	defer log.Close()
	if _, err := log.CreateTopic(ctx, topic, leat.TopicConfig{Partitions: 4}); err != nil {
		return nil, err
	}
	p, err := log.NewProducer()
	if err != nil {
		return nil, err
	}
	want := make(map[string]int64)
	for range payments {
		account := fmt.Sprint("account-", rand.IntN(accounts))
		cents := rand.Int64N(20_000) - 10_000
		want[account] += cents
		p.Produce(ctx, leat.Record{Topic: topic, Key: []byte(account), Value: strconv.AppendInt(nil, cents, 10)}, nil)
	}
	if err := p.Close(); err != nil {
		return nil, err
	}
	return want, log.Close()
}

// consumeAndKill runs the consumer as a subprocess and kills it after it has applied the given
// number of batches, just before it saves the last one. If batches is 0, the consumer runs to
// completion.
func consumeAndKill(ctx context.Context, dir string, batches int) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, program, "-consume", dir)
	cmd.Stderr = os.Stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	stdin, err := cmd.StdinPipe() // each line lets the consumer continue
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	killed := false
	lines := bufio.NewScanner(stdout)
	for n := 1; lines.Scan(); n++ {
		if n == batches {
			killed = true
			if err := cmd.Process.Kill(); err != nil {
				return err
			}
			break
		}
		if _, err := fmt.Fprintln(stdin); err != nil {
			break // the consumer exited; Wait returns its status
		}
	}
	if killed {
		_ = cmd.Wait() // the error only reports the kill
		return nil
	}
	if err := errors.Join(lines.Err(), cmd.Wait()); err != nil {
		return err
	}
	if batches > 0 {
		return fmt.Errorf("consumer exited before applying %d batches", batches)
	}
	return nil
}

// consume applies payments to the balances until it has caught up. Before saving each batch, it
// prints a line and waits for a reply, which gives the parent a chance to kill it.
func consume(ctx context.Context, dir string) error {
	log, err := leat.Open(ctx, leat.Config{Dir: logDir(dir)})
	if err != nil {
		return err
	}
	defer log.Close()
	out, err := load(outputFile(dir))
	if err != nil {
		return err
	}
	c, err := log.NewConsumer(leat.Assign(topic), leat.StartAt(func(p *leat.Partition) (leat.Offset, error) {
		return out.Offsets[partitionName(p.Topic().Name(), p.Number())], nil // 0 on the first run
	}))
	if err != nil {
		return err
	}
	defer c.Close()

	answers := bufio.NewReader(os.Stdin)
	for behind(c) {
		records, err := c.Poll(ctx, batchLimit)
		if err != nil {
			return err
		}
		for _, r := range records {
			if err := out.apply(&r); err != nil {
				return err
			}
		}
		fmt.Println("applied", len(records))
		if _, err := answers.ReadString('\n'); err != nil {
			return err
		}
		if err := out.save(outputFile(dir)); err != nil {
			return err
		}
	}
	return log.Close()
}

// behind reports whether the consumer has any lag.
func behind(c *leat.Consumer) bool {
	for _, lag := range c.Lag() {
		if lag > 0 {
			return true
		}
	}
	return false
}

func logDir(dir string) string     { return filepath.Join(dir, "log") }
func outputFile(dir string) string { return filepath.Join(dir, "balances.json") }

func partitionName(topic string, partition int32) string {
	return strings.Join([]string{topic, strconv.Itoa(int(partition))}, "/")
}
