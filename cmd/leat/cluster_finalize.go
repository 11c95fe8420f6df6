package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// finalized is the JSON output of cluster finalize.
type finalized struct {
	MetadataVersion int `json:"metadata_version"`
}

func (a *app) clusterFinalizeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "finalize",
		Short: "Finalize an upgrade, after which the cluster cannot be rolled back",
		Long: "Finalize raises the cluster's metadata version to the latest that this release supports. Upgrade all nodes first.\n" +
			"Afterwards, you cannot roll back to a release that lacks that version.\n" +
			"With ACLs, the user needs alter and alter-configs on the cluster.",
		Args: cobra.NoArgs,
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, _ []string) error {
		adm := kadm.NewClient(client)
		if _, err := metadataVersion(ctx, client, adm); err != nil { // Kafka would store the property permanently
			return err
		}
		if err := alterBrokerDefault(ctx, adm, properties.MetadataVersion, properties.LatestVersion); err != nil {
			return err
		}
		version, err := metadataVersion(ctx, client, adm)
		if err != nil {
			return annotate(err, "", "the upgrade is finalized, but its version is unknown")
		}
		if latest := int(raftmeta.MetadataVersionMax); version < latest { // a node of an earlier release has handled the request
			return cli.Hintf(fmt.Errorf("the upgrade is not finalized: the metadata version is %d of %d", version, latest), "upgrade all nodes first")
		}
		return a.Print(finalized{version}, func(w io.Writer) { fmt.Fprintf(w, "the metadata version is %d\n", version) })
	})
	return cmd
}

// metadataVersion returns the controller's metadata version.
func metadataVersion(ctx context.Context, client *kgo.Client, adm *kadm.Client) (version int, err error) {
	m, err := adm.BrokerMetadata(ctx)
	if err != nil {
		return 0, annotate(err, "", "listing brokers")
	}
	if m.Controller < 0 {
		return 0, errors.New("the cluster has no controller")
	}
	value, err := adminclient.OwnProperty(ctx, client, m.Controller, properties.MetadataVersion)
	if errors.Is(err, errors.ErrUnsupported) {
		return 0, cli.Hintf(fmt.Errorf("node %d does not report %s", m.Controller, properties.MetadataVersion),
			"only a leat cluster has a metadata version; upgrade all its nodes first")
	}
	if err == nil {
		version, err = strconv.Atoi(value)
	}
	return version, annotate(err, "", "%s of node %d", properties.MetadataVersion, m.Controller)
}

// alterBrokerDefault sets a cluster-wide broker property.
func alterBrokerDefault(ctx context.Context, adm *kadm.Client, name, value string) error {
	altered, err := adm.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: name, Value: &value}})
	if err == nil && len(altered) == 0 {
		err = annotate(adminclient.ErrNoResult, "", "%s", name)
	}
	errs := []error{err}
	for _, o := range altered {
		errs = append(errs, annotate(o.Err, o.ErrMessage, "%s", name))
	}
	return errors.Join(errs...)
}
