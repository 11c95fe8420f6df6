package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/base/bytesize"
)

// converted is the JSON output of convert.
type converted struct {
	Dir       string `json:"dir"`
	Encrypted bool   `json:"encrypted"`
	Bytes     int64  `json:"bytes"`
	// Skipped are the names in the original that are not part of the Log.
	Skipped []string `json:"skipped"`
}

func (a *app) convertCommand() *cobra.Command {
	var keys settings.KeyFile
	var cfg leat.ConvertConfig
	cmd := &cobra.Command{
		Use:   "convert FROM TO --dir-key-file FILE",
		Short: "Encrypt or decrypt a data directory",
		Long: "Convert copies the data directory of a stopped Log or cluster node to the new directory TO, and encrypts the copy\n" +
			"with the first key of --dir-key-file. If FROM is encrypted, the file must also have its key.\n\n" +
			"FROM stays unchanged. Replace it with TO, and never start both. Run convert as the user that owns FROM.",
		Example: "  leat convert data data.new --dir-key-file leat.keys\n" +
			"  leat convert data data.new --dir-key-file leat.keys --decrypt",
		Args: func(cmd *cobra.Command, args []string) error {
			a.warnOfClientFlags(cmd, "FROM")
			return cobra.ExactArgs(2)(cmd, args)
		},
	}
	a.addDirKeyFlag(cmd.Flags(), &keys, "FROM and TO")
	cmd.Flags().BoolVar(&cfg.Decrypt, "decrypt", false, "do not encrypt TO")
	cli.HideInherited(cmd, "json")
	cmd.RunE = func(cmd *cobra.Command, args []string) error { // runE would merge two equal arguments
		a.running = true
		if keys == "" {
			return cli.Usagef("--%s must name the keys to encrypt or decrypt with", settings.DirKeyFlag)
		}
		source, err := serve.KeySource(keys)
		if err != nil {
			return err
		}
		cfg.From, cfg.To, cfg.Encryption = args[0], args[1], source
		return a.convert(cmd.Context(), cfg)
	}
	return cmd
}

func (a *app) convert(ctx context.Context, cfg leat.ConvertConfig) (err error) {
	if err := settings.RejectLiteralDirectory("TO", cfg.To); err != nil {
		return err
	}
	out, bars := converted{Dir: cfg.To, Encrypted: !cfg.Decrypt}, a.stages()
	cfg.Progress = func(done, total int64) {
		out.Bytes = done
		bars.set("bytes", done, total)
	}
	skipped, err := leat.Convert(ctx, cfg)
	bars.end()
	if errors.Is(err, leat.ErrLocked) {
		return cli.Hintf(err, "stop the Log or node first")
	} else if err != nil {
		return err
	}
	out.Skipped = cli.NonNil(skipped)
	return a.Print(out, func(w io.Writer) {
		verb, disposal := "encrypted", "delete the original, and wipe its disk if it was not encrypted"
		if cfg.Decrypt {
			verb, disposal = "decrypted", "delete the original"
		}
		fmt.Fprintf(w, "%s %s to %s\n", verb, bytesize.Format(out.Bytes), cli.Printable(cfg.To))
		for _, name := range skipped {
			fmt.Fprintf(w, "not copied, because the Log does not need it: %s\n", cli.Printable(name))
		}
		fmt.Fprintf(w, "move %s away, and put %s in its place; once the Log runs, %s\n", cli.Printable(cfg.From), cli.Printable(cfg.To), disposal)
	})
}
