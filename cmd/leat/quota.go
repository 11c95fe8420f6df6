package main

import (
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/admin/accessadmin"
)

func (a *app) quotaCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "quota",
		Aliases: []string{"quotas"},
		Short:   "Bound what users and clients use of each broker",
		Long: "A quota is for a user, a client id, or the two together. Of several that fit a client the\n" +
			"most exact counts. --default-user and --default-client are for all that have none of\n" +
			"their own, each for itself. Who is over it is slowed down, not refused.",
	}
	cmd.AddCommand(a.quotaListCommand(), a.quotaSetCommand(), a.quotaDeleteCommand())
	return cmd
}

// quotaKeys are Kafka's, by the names of the flags.
var quotaKeys = []struct{ flag, key, usage string }{
	{"produce", "producer_byte_rate", "`bytes` a second that are produced, such as 10MiB"},
	{"consume", "consumer_byte_rate", "`bytes` a second that are consumed"},
	{"requests", "request_percentage", "`percent` of a processor's time; 200 is two processors"},
	{"changes", "controller_mutation_rate", "`partitions` a second that are made and deleted"},
	{"connections", "connection_creation_rate", "`connections` a second, of an address"},
}

// quotaEntity is whom a quota is for.
type quotaEntity struct {
	user, client, address                      string
	defaultUser, defaultClient, defaultAddress bool
}

func (e *quotaEntity) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&e.user, "of-user", "", "for this `user`")
	f.StringVar(&e.client, "of-client", "", "for this client `id`")
	f.BoolVar(&e.defaultUser, "default-user", false, "for each user without a quota of his own")
	f.BoolVar(&e.defaultClient, "default-client", false, "for each client id without one of its own")
	f.StringVar(&e.address, "of-address", "", "for the connections of this IP `address`")
	f.BoolVar(&e.defaultAddress, "default-address", false, "for those of each address without a quota of its own")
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

// listedQuota is how quota list tells of a quota; a name is null for the default.
type listedQuota struct {
	For    map[string]*string `json:"for"`
	Quotas map[string]float64 `json:"quotas"`
}

func (a *app) quotaListCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List the quotas", Args: cobra.NoArgs}
	cmd.RunE = a.asks(func(ctx context.Context, c *kgo.Client, _ []string) error {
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
		return a.print(out, func(w io.Writer) {
			row(w, "FOR", "QUOTA", "VALUE")
			for i, q := range all {
				for _, k := range quotaKeys {
					if v, ok := out[i].Quotas[k.key]; ok {
						row(w, accessadmin.TellEntity(q.Entity), k.key, strconv.FormatFloat(v, 'f', -1, 64))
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
		Short: "Set quotas; others of the same user or client stay",
		Example: "  leat quota set --of-user alice --produce 10MiB --consume 50MiB\n" +
			"  leat quota set --default-client --requests 50",
		Args: cobra.NoArgs,
	}
	e.addFlags(cmd)
	for i, k := range quotaKeys {
		cmd.Flags().StringVar(&values[i], k.flag, "", k.usage+"; none is no bound")
	}
	var ops []kadm.AlterClientQuotaOp
	cmd.PreRunE = func(*cobra.Command, []string) error {
		for i, k := range quotaKeys {
			if values[i] == "" {
				continue
			}
			op, err := accessadmin.QuotaOp(k.key, values[i])
			if err != nil {
				return usagef("--%s: %w", k.flag, err)
			}
			ops = append(ops, op)
		}
		if len(ops) == 0 {
			return usagef("nothing to set: give --produce, --consume, --requests, --changes or --connections")
		}
		return nil
	}
	cmd.RunE = a.asks(func(ctx context.Context, c *kgo.Client, _ []string) error {
		if err := accessadmin.AlterQuotas(ctx, c, e.entity(), ops); err != nil {
			return err
		}
		return a.tellQuotas(e.entity(), "set the quotas of ")
	})
	return cmd
}

func (a *app) quotaDeleteCommand() *cobra.Command {
	var e quotaEntity
	cmd := &cobra.Command{Use: "delete", Aliases: []string{"rm"}, Short: "Delete the quotas of a user or client", Args: cobra.NoArgs}
	e.addFlags(cmd)
	cmd.RunE = a.asks(func(ctx context.Context, c *kgo.Client, _ []string) error {
		found, err := accessadmin.DeleteQuotas(ctx, c, e.entity())
		switch {
		case err != nil:
			return err
		case !found:
			return hintf(fmt.Errorf("%s has no quota", accessadmin.TellEntity(e.entity())), "\"leat quota list\" shows the quotas")
		}
		return a.tellQuotas(e.entity(), "deleted the quotas of ")
	})
	return cmd
}

func (a *app) tellQuotas(e kadm.ClientQuotaEntity, done string) error {
	return a.print(map[string]any{"altered": true}, func(w io.Writer) { row(w, done+accessadmin.TellEntity(e)) })
}
