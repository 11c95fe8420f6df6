package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"

	"github.com/leatlog/leat"
)

const (
	accounts  = 30
	deposit   = 100_00 // opening balance of each account, in cents
	transfers = 4000
	workers   = 8
)

// bank holds the Log and its two tables.
type bank struct {
	log      *leat.Log
	accounts *leat.Table // balance in cents, by account name
	receipts *leat.Table // transfer, by transfer number
}

func openBank(ctx context.Context, log *leat.Log) (*bank, error) {
	accounts, err := log.Table(ctx, "accounts")
	if err != nil {
		return nil, err
	}
	receipts, err := log.Table(ctx, "receipts")
	return &bank{log, accounts, receipts}, err
}

// openAccounts creates the tables and gives each account its opening balance.
func openAccounts(ctx context.Context, dir string) error {
	log, err := leat.Open(ctx, leat.Config{Dir: dir})
	if err != nil {
		return err
	}
	defer log.Close()
	for _, topic := range []string{"accounts", "receipts"} {
		if _, err := log.CreateTopic(ctx, topic, leat.TopicConfig{Partitions: 2, CleanupPolicy: leat.Compact, Table: true}); err != nil {
			return err
		}
	}
	b, err := openBank(ctx, log)
	if err != nil {
		return err
	}
	err = log.Update(ctx, func(tx *leat.Tx) error {
		for i := range accounts {
			if err := tx.Put(b.accounts, []byte(account(i)), formatCents(deposit)); err != nil {
				return err
			}
		}
		return nil
	})
	return errors.Join(err, log.Close())
}

func account(i int) string { return fmt.Sprintf("account-%02d", i) }

// transfer is a transfer request, which is also stored as its receipt.
type transfer struct {
	From, To string
	Cents    int64
	Declined bool // insufficient funds
}

func (t *transfer) decode(value []byte) error { return json.Unmarshal(value, t) }

// work executes every transfer that has no receipt yet, and prints the number of each one it
// commits.
func work(ctx context.Context, dir string) error {
	log, err := leat.Open(ctx, leat.Config{Dir: dir})
	if err != nil {
		return err
	}
	defer log.Close()
	b, err := openBank(ctx, log)
	if err != nil {
		return err
	}
	errs := make([]error, workers)
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for n := w; n < transfers && errs[w] == nil; n += workers {
				errs[w] = b.transfer(ctx, n)
			}
		})
	}
	wg.Wait()
	return errors.Join(append(errs, log.Close())...)
}

// transfer moves money between two accounts. It is idempotent: repeated calls with the same number
// have no further effect.
func (b *bank) transfer(ctx context.Context, number int) error {
	id := []byte(strconv.Itoa(number))
	if _, done, err := b.receipts.Get(ctx, id); err != nil || done {
		return err
	}
	rnd := rand.New(rand.NewPCG(1, uint64(number))) // the number determines the transfer
	from := rnd.IntN(accounts)
	t := transfer{From: account(from), To: account((from + 1 + rnd.IntN(accounts-1)) % accounts), Cents: 1 + rnd.Int64N(deposit)}
	err := b.log.Update(ctx, func(tx *leat.Tx) error {
		has, err := b.balance(tx, t.From)
		if err != nil {
			return err
		}
		if t.Declined = has < t.Cents; !t.Declined {
			gets, err := b.balance(tx, t.To)
			if err != nil {
				return err
			}
			if err := tx.Put(b.accounts, []byte(t.From), formatCents(has-t.Cents)); err != nil {
				return err
			}
			if err := tx.Put(b.accounts, []byte(t.To), formatCents(gets+t.Cents)); err != nil {
				return err
			}
		}
		receipt, err := json.Marshal(t)
		if err != nil {
			return err
		}
		return tx.Put(b.receipts, id, receipt)
	})
	if err == nil {
		fmt.Println(number)
	}
	return err
}

func (b *bank) balance(tx *leat.Tx, name string) (int64, error) {
	value, ok, err := tx.Get(b.accounts, []byte(name))
	if err != nil {
		return 0, err
	}
	if !ok {
		return 0, fmt.Errorf("unknown account %s", name)
	}
	return parseCents(value)
}

func formatCents(cents int64) []byte         { return strconv.AppendInt(nil, cents, 10) }
func parseCents(value []byte) (int64, error) { return strconv.ParseInt(string(value), 10, 64) }
