package main

import (
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
)

func (a *app) quotaCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "quota",
		Aliases: []string{"quotas"},
		Short:   "Manage per-broker quotas for users and clients",
		Long: "A quota applies to a user, a client id, or both. If several quotas match a client, the most specific\n" +
			"one applies. --default-user and --default-client apply separately to each user or client that has\n" +
			"no quota of its own. A client that exceeds its quota is throttled, not rejected.",
	}
	cmd.AddCommand(a.quotaListCommand(), a.quotaSetCommand(), a.quotaDeleteCommand())
	return cmd
}

// quotaKeys maps flags to Kafka's quota keys.
var quotaKeys = []struct{ flag, key, usage string }{
	{"produce", "producer_byte_rate", "produced `bytes` per second, such as 10MiB"},
	{"consume", "consumer_byte_rate", "consumed `bytes` per second"},
	{"requests", "request_percentage", "request time in `percent` of one CPU; 200 is two CPUs"},
	{"changes", "controller_mutation_rate", "`partitions` created and deleted per second"},
	{"connections", "connection_creation_rate", "new `connections` per second from an address"},
}

// quotaEntity holds the flags that select a quota entity.
type quotaEntity struct {
	user, client, address                      string
	defaultUser, defaultClient, defaultAddress bool
}

func (e *quotaEntity) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&e.user, "of-user", "", "select this `user`")
	f.StringVar(&e.client, "of-client", "", "select this client `id`")
	f.BoolVar(&e.defaultUser, "default-user", false, "select the default for users without a quota of their own")
	f.BoolVar(&e.defaultClient, "default-client", false, "select the default for client ids without a quota of their own")
	f.StringVar(&e.address, "of-address", "", "select the connections from this IP `address`")
	f.BoolVar(&e.defaultAddress, "default-address", false, "select the default for IP addresses without a quota of their own")
	cmd.MarkFlagsMutuallyExclusive("of-user", "default-user", "of-address", "default-address")
	cmd.MarkFlagsMutuallyExclusive("of-client", "default-client", "of-address", "default-address")
	cmd.MarkFlagsOneRequired("of-user", "default-user", "of-client", "default-client", "of-address", "default-address")
}

func (e *quotaEntity) entity() (q kadm.ClientQuotaEntity) {
	add := func(kind, name string, byDefault bool) {
		switch {
		case byDefault:
			q = append(q, kadm.ClientQuotaEntityComponent{Type: kind})
		case name != "":
			q = append(q, kadm.ClientQuotaEntityComponent{Type: kind, Name: &name})
		}
	}
	add("user", e.user, e.defaultUser)
	add("client-id", e.client, e.defaultClient)
	add("ip", e.address, e.defaultAddress)
	return q
}

// listedQuota is a quota in the JSON output of quota list. A null name is the default entity.
type listedQuota struct {
	For    map[string]*string `json:"for"`
	Quotas map[string]float64 `json:"quotas"`
}

func (a *app) quotaListCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List quotas", Args: cobra.NoArgs}
	cmd.RunE = a.withClient(func(ctx context.Context, c *kgo.Client, _ []string) error {
		all, err := accessadmin.Quotas(ctx, c)
		if err != nil {
			return err
		}
		out := []listedQuota{}
		for _, q := range all {
			l := listedQuota{For: make(map[string]*string), Quotas: make(map[string]float64)}
			for _, c := range q.Entity {
				l.For[c.Type] = c.Name
			}
			for _, v := range q.Values {
				l.Quotas[v.Key] = v.Value
			}
			out = append(out, l)
		}
		return a.Print(out, func(w io.Writer) {
			row(w, "ENTITY", "QUOTA", "VALUE")
			for i, q := range all {
				for _, k := range quotaKeys {
					if v, ok := out[i].Quotas[k.key]; ok {
						row(w, accessadmin.FormatEntity(q.Entity), k.key, strconv.FormatFloat(v, 'f', -1, 64))
					}
				}
			}
		})
	})
	return cmd
}

func (a *app) quotaSetCommand() *cobra.Command {
	var e quotaEntity
	values := make([]string, len(quotaKeys))
	cmd := &cobra.Command{
		Use:   "set",
		Short: "Set quotas of a user, client or address; its other quotas stay",
		Example: "  leat quota set --of-user alice --produce 10MiB --consume 50MiB\n" +
			"  leat quota set --default-client --requests 50",
		Args: cobra.NoArgs,
	}
	e.addFlags(cmd)
	for i, k := range quotaKeys {
		cmd.Flags().StringVar(&values[i], k.flag, "", k.usage+"; none removes the limit")
	}
	var ops []kadm.AlterClientQuotaOp
	cmd.PreRunE = func(*cobra.Command, []string) error {
		for i, k := range quotaKeys {
			if values[i] == "" {
				continue
			}
			op, err := accessadmin.QuotaOp(k.key, values[i])
			if err != nil {
				return cli.Usagef("--%s: %w", k.flag, err)
			}
			ops = append(ops, op)
		}
		if len(ops) == 0 {
			return cli.Usagef("nothing to set: use --produce, --consume, --requests, --changes or --connections")
		}
		return nil
	}
	cmd.RunE = a.withClient(func(ctx context.Context, c *kgo.Client, _ []string) error {
		if err := accessadmin.AlterQuotas(ctx, c, e.entity(), ops); err != nil {
			return err
		}
		return a.printQuotaChange(e.entity(), "set the quotas of ")
	})
	return cmd
}

func (a *app) quotaDeleteCommand() *cobra.Command {
	var e quotaEntity
	cmd := &cobra.Command{Use: "delete", Aliases: []string{"rm"}, Short: "Delete the quotas of a user or client", Args: cobra.NoArgs}
	e.addFlags(cmd)
	cmd.RunE = a.withClient(func(ctx context.Context, c *kgo.Client, _ []string) error {
		found, err := accessadmin.DeleteQuotas(ctx, c, e.entity())
		switch {
		case err != nil:
			return err
		case !found:
			return cli.Hintf(fmt.Errorf("%s has no quota", accessadmin.FormatEntity(e.entity())), "\"leat quota list\" shows the quotas")
		}
		return a.printQuotaChange(e.entity(), "deleted the quotas of ")
	})
	return cmd
}

func (a *app) printQuotaChange(e kadm.ClientQuotaEntity, done string) error {
	return a.Print(map[string]any{"altered": true}, func(w io.Writer) { row(w, done+accessadmin.FormatEntity(e)) })
}
