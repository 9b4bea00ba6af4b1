package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/dev"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
)

func (a *app) secretsCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "secrets",
		Short: "List, store or delete the secrets that APIs refer to",
		Long: "List the secrets that config files can refer to as ${secret:NAME}, with their change times and the APIs that\n" +
			"use them. No command shows a secret's value.",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.SecretsPath}, showSecrets)
		},
	}

	f.add(cmd)
	cmd.AddCommand(a.putSecretCommand(), a.deleteSecretCommand())
	return cmd
}

func showSecrets(response []byte, out *bytes.Buffer) error {
	var list []api.Secret
	if err := client.Decode(response, &list); err != nil {
		return err
	}
	if len(list) == 0 {
		out.WriteString("There are no secrets.\n")
		return nil
	}

	rows := make([][]string, len(list))
	notes := ""
	for i, s := range list {
		allowed := cmp.Or(strings.Join(s.APIs, ","), "any")
		rows[i] = []string{s.Name, s.ChangedAt.Format(time.RFC3339), allowed, strings.Join(s.UsedBy, ",")}
		if s.Unreadable {
			notes += fmt.Sprintf("This node cannot decrypt %s; store it again with tollgate secrets put %[1]s.\n",
				cli.Cell(s.Name))
		}
	}

	err := cli.Table(out, "NAME|CHANGED|ALLOWED APIS|USED BY", rows)
	out.WriteString(notes)
	return err
}

func (a *app) putSecretCommand() *cobra.Command {
	var f clientFlags
	var file string
	var apis []string
	cmd := &cobra.Command{
		Use:   "put NAME",
		Short: "Create a secret, or replace its value",
		Long: "Create a secret, or replace its value. The value comes from standard input or --file, without its final\n" +
			"newline, and must be one line of text or a private key in PEM. The nodes encrypt it with the cluster key, and\n" +
			"start using it without a deploy.\n\n" +
			"Anyone who can deploy an API could send the secret to their own backend, so restrict it with --apis. If you\n" +
			"omit the flag, an existing secret keeps its restriction, which --apis '' removes.",
		Example: "  tollgate secrets put openai --apis 'chat*' < openai.key\n" +
			"  tollgate secrets put billing-tls --file client.key",
		Args: cli.Takes("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkSecretName(args[0]); err != nil {
				return err
			}
			value, err := a.readSecretValue(cmp.Or(file, "-"))
			if err != nil {
				return err
			}

			change := api.SecretChange{Value: value}
			if cmd.Flags().Changed("apis") {
				change.APIs = append([]string{}, apis...)
			}
			body, err := json.Marshal(change)
			if err != nil {
				return err
			}

			rq := api.Request{Method: http.MethodPut, Path: api.SecretPath(args[0]), Body: body}
			return a.call(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				var saved api.SecretSaved
				if err := client.Decode(response, &saved); err != nil {
					return err
				}
				fmt.Fprintf(out, "%s: stored%s\n", args[0], cmp.Or(display.NotYetOn(saved.Pending), " on all nodes"))
				return nil
			})
		},
	}

	f.add(cmd)
	cmd.Flags().StringVar(&file, "file", "", "read the value from `FILE` instead of standard input")
	cmd.Flags().StringSliceVar(&apis, "apis", nil,
		"allow only these APIs to use the secret, as `NAME,…`; a name may contain *")
	return cmd
}

func (a *app) deleteSecretCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "delete NAME",
		Short: "Delete a secret that no live API or draft uses",
		Args:  cli.Takes("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkSecretName(args[0]); err != nil {
				return err
			}
			rq := api.Request{Method: http.MethodDelete, Path: api.SecretPath(args[0])}
			return a.call(cmd, &f, rq, func(_ []byte, out *bytes.Buffer) error {
				fmt.Fprintf(out, "%s: deleted\n", args[0])
				return nil
			})
		},
	}

	f.add(cmd)
	return cmd
}

// checkSecretName doesn't repeat an invalid name, which may be a value in the wrong position.
func checkSecretName(name string) error {
	if !config.IsSecretName(name) {
		return cli.Usagef("invalid secret name: must be %s", config.WantSecretName)
	}
	return nil
}

// readSecretValue reads a secret's value from a file, or from standard input for "-". Like ${file:NAME}, it drops
// one final newline.
func (a *app) readSecretValue(file string) (string, error) {
	in := a.Stdin
	from := "standard input"
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", err
		}
		defer f.Close()
		in = f
		from = cli.Cell(file)
	} else if a.Terminal {
		fmt.Fprintln(a.Stderr, "Enter the value, then press Enter and Ctrl-D:")
	}

	raw, err := io.ReadAll(io.LimitReader(in, int64(config.MaxSecretValueBytes+len("\r\n")+1)))
	if err != nil {
		return "", fmt.Errorf("cannot read %s: %w", from, err)
	}

	value := strings.TrimPrefix(string(raw), "\ufeff")
	if line, cut := strings.CutSuffix(value, "\n"); cut {
		value = strings.TrimSuffix(line, "\r")
	}
	if err := config.CheckSecretValue(value); err != nil {
		return "", cli.Usagef("the value from %s %w", from, err)
	}
	return value, nil
}

// devSecrets reads the files that `tollgate dev --secret` names.
func (a *app) devSecrets(flags []string) (map[string]dev.Secret, error) {
	secrets := map[string]dev.Secret{}
	for _, flag := range flags {
		name, file, _ := strings.Cut(flag, "=")
		if file == "" || !config.IsSecretName(name) {
			return nil, cli.Usagef("invalid --secret: must be NAME=FILE, where NAME is %s", config.WantSecretName)
		}
		if _, twice := secrets[name]; twice {
			return nil, cli.Usagef("--secret %s is given twice", name)
		}

		value, err := a.readSecretValue(file)
		if err != nil {
			return nil, fmt.Errorf("--secret %s: %w", name, err)
		}
		secrets[name] = dev.Secret{File: file, Value: value}
	}
	return secrets, nil
}
