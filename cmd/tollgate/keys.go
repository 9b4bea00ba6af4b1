package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) keysCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "keys API CONSUMER",
		Short: "List, create or delete a consumer's API keys",
		Args:  cli.Takes("API", "CONSUMER"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.ConsumerPath(args[0], args[1])}, showKeys)
		},
	}
	f.add(cmd)
	cmd.AddCommand(a.addKeyCommand(), a.deleteKeyCommand())
	return cmd
}

func showKeys(response []byte, out *bytes.Buffer) error {
	var c api.Consumer
	if err := read(response, &c); err != nil {
		return err
	}
	if len(c.Keys) == 0 {
		fmt.Fprintf(out, "%s has no keys\n", cli.Cell(c.ID))
		return nil
	}
	rows := make([][]string, len(c.Keys))
	for i, k := range c.Keys {
		rows[i] = []string{k.Prefix, k.CreatedAt}
	}
	return cli.Table(out, "PREFIX|CREATED", rows)
}

func (a *app) addKeyCommand() *cobra.Command {
	var f clientFlags
	var had existingKey
	cmd := &cobra.Command{
		Use:   "add API CONSUMER",
		Short: "Create an API key, or add an existing one",
		Long: "Create an API key and print it. The key cannot be shown again. To add a key that the client already uses, for\n" +
			"example with another gateway, use --key-file or --sha256; only its SHA-256 hash is sent to the node.",
		Example: "  tollgate keys add shop kim\n" +
			"  tollgate keys add partners acme --key-file acme.key",
		Args: cli.Takes("API", "CONSUMER"),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := had.given()
			if err != nil {
				return err
			}
			regions, err := a.regionsOf(cmd.Context(), &f)
			if err != nil {
				return err
			}
			if len(regions) > 1 {
				return a.addKeyEverywhere(cmd.Context(), &f, regions, args[0], args[1], key)
			}
			var body []byte
			if key.SHA256 != "" {
				if body, err = json.Marshal(givenKey{SHA256: key.SHA256}); err != nil { // omit the prefix, which older nodes reject
					return err
				}
			}
			err = a.ask(cmd.Context(), regions[0], &f, api.Request{Method: http.MethodPost, Path: api.KeysPath(args[0], args[1]), Body: body}, func(response *api.Answer, out *bytes.Buffer) error {
				var k api.KeyAddition
				if err := read(response.Body, &k); err != nil {
					return err
				}
				if k.Key == "" {
					fmt.Fprintf(out, "%s: %s\n", cli.Cell(args[1]), keyState(&k))
					return nil
				}
				if len(k.Pending) > 0 {
					fmt.Fprintf(a.Stderr, "warning: %s\n", keyState(&k))
				}
				a.announceKey()
				fmt.Fprintln(out, k.Key)
				return nil
			})
			if missed := regions[0].missed; err == nil && missed != nil {
				if key.SHA256 == "" {
					missed.cure = keyFileHint
				}
				return missed
			}
			return err
		},
	}
	f.add(cmd)
	cmd.Flags().StringVar(&had.file, "key-file", "", "`FILE` containing an existing API key on a single line")
	cmd.Flags().StringVar(&had.sha256, "sha256", "", "SHA-256 hash of an existing API key, as 64 `HEX` digits")
	cmd.Flags().BoolVar(&had.weak, "weak", false, fmt.Sprintf("accept a key shorter than %d characters, even though it may be guessable", consumercsv.MinKeyChars))
	return cmd
}

// keyState says where a new key works.
func keyState(k *api.KeyAddition) string {
	return fmt.Sprintf("the key is valid%s; its prefix is %s", cmp.Or(except(k.Pending), " on all nodes"), cli.Cell(k.Prefix))
}

// announceKey introduces a generated key, unless the key goes to a file or a variable and won't follow on screen.
func (a *app) announceKey() {
	if cli.IsTerminal(a.Stdout) {
		fmt.Fprintln(a.Stderr, "Save this key now, because it cannot be shown again:")
	}
}

// existingKey contains the flags for adding a key that the client already has.
type existingKey struct {
	file, sha256 string
	weak         bool
}

// given returns the key to add, or the zero value if the node should generate one.
func (k *existingKey) given() (given givenKey, err error) {
	switch {
	case k.file != "" && k.sha256 != "":
		return given, cli.Usagef("--key-file cannot be combined with --sha256")
	case k.weak && k.file == "":
		return given, cli.Usagef("--weak requires --key-file")
	case k.file != "":
		key, err := readSecret("--key-file", k.file)
		if err != nil {
			return given, err
		}
		if fault := consumercsv.KeyFault(key, k.weak); fault != "" {
			return given, cli.Usagef("--key-file %s: the key %s", k.file, fault)
		}
		return givenKey{consumercsv.SHA256(key), api.CreatedKeyPrefix(key)}, nil
	}
	return givenKey{SHA256: k.sha256}, nil
}

func (a *app) deleteKeyCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "delete API CONSUMER PREFIX",
		Short: "Revoke an API key",
		Long: "Revoke an API key. The output names any node that has not confirmed the change, such as a partitioned one.\n" +
			"That node may keep accepting the key until it catches up.",
		Args: cli.Takes("API", "CONSUMER", "PREFIX"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.everywhere(cmd, &f, api.Request{Method: http.MethodDelete, Path: api.KeysPath(args[0], args[1]) + "/" + url.PathEscape(args[2])}, func(response []byte, out *bytes.Buffer) error {
				var d api.KeyDeletion
				if err := read(response, &d); err != nil {
					return err
				}
				fmt.Fprintf(out, "%s…: deleted%s\n", cli.Cell(args[2]), stillAccepted(d.Pending, "the key"))
				return nil
			})
		},
	}
	f.add(cmd)
	return cmd
}

// stillAccepted names the nodes that have not confirmed a revocation, and what they may still accept.
func stillAccepted(pending []string, what string) string {
	if len(pending) == 0 {
		return ""
	}
	return except(pending) + ", which may still accept " + what
}
