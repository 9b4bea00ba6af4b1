package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) keysCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "keys API CONSUMER",
		Short: "List, create, change, rotate or delete a consumer's API keys",
		Args:  cli.Takes("API", "CONSUMER"),
		RunE: func(cmd *cobra.Command, args []string) error {
			rq := api.Request{Method: http.MethodGet, Path: api.ConsumerPath(args[0], args[1])}
			return a.call(cmd, &f, rq, showKeys)
		},
	}

	f.add(cmd)
	cmd.AddCommand(a.addKeyCommand(), a.putKeyCommand(), a.rotateKeysCommand(), a.deleteKeyCommand())
	return cmd
}

func showKeys(response []byte, out *bytes.Buffer) error {
	var c api.Consumer
	if err := client.Decode(response, &c); err != nil {
		return err
	}
	if len(c.Keys) == 0 {
		fmt.Fprintf(out, "%s has no keys\n", cli.Cell(c.ID))
		return nil
	}
	return showKeyTable(c.Keys, out)
}

func (a *app) addKeyCommand() *cobra.Command {
	var rq api.KeyRequest
	cmd := a.newKeyCommand(&rq, api.KeysPath, &cobra.Command{
		Use:   "add API CONSUMER",
		Short: "Create an API key, or add an existing one",
		Long: "Create an API key and print it. The key cannot be shown again. To add a key that the client already uses, for\n" +
			"example with another gateway, use --key-file or --sha256; only its SHA-256 hash is sent to the node.",
		Example: "  tollgate keys add shop kim --expires 90d\n" +
			"  tollgate keys add shop kim --name nightly-build --budget 1000 --expires 2h\n" +
			"  tollgate keys add ai kim --name agent --budget 5usd\n" +
			"  tollgate keys add partners acme --key-file acme.key",
	})

	cmd.Flags().Var(positiveAmount{&rq.Budget, &rq.Unit}, "budget",
		"let the key spend this `AMOUNT` in total, within its consumer's limits: units, or dollars such as 5usd; it never renews")
	cmd.Flags().Var(scopeFlag{&rq.Scopes}, "scope",
		"narrow the key to this `SCOPE` of its consumer; can be repeated or separated by commas")
	return cmd
}

func (a *app) rotateKeysCommand() *cobra.Command {
	var rq api.KeyRequest
	cmd := a.newKeyCommand(&rq, api.RotateKeysPath, &cobra.Command{
		Use:   "rotate API CONSUMER",
		Short: "Create an API key and let the old ones expire",
		Long: "Create an API key and print it. The old keys expire at the end of the overlap, unless they already expire earlier.\n" +
			"With --key, the new key replaces that one, and both share its counts, budget and scopes. Otherwise it replaces all\n" +
			"keys without a budget or scopes, and continues the counts of the latest one that is still valid.",
		Example: "  tollgate keys rotate shop kim --overlap 7d\n" +
			"  tollgate keys rotate shop kim --key tg_4fGh81Kz",
	})

	cmd.Flags().StringVar(&rq.Key, "key", "", "replace only the key with this `PREFIX`")
	cmd.Flags().StringVar(&rq.Overlap, "overlap", api.DefaultOverlap,
		"how long the old keys keep working, as a `DURATION` such as 12h; 0s ends them at once")
	return cmd
}

// newKeyCommand completes a command that posts rq to the given path.
func (a *app) newKeyCommand(rq *api.KeyRequest, path func(owner, consumer string) string, cmd *cobra.Command) *cobra.Command {
	var f clientFlags
	var existing existingKey
	cmd.Args = cli.Takes("API", "CONSUMER")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if err := checkKeyFlags(cmd); err != nil {
			return err
		}
		rq.SHA256, rq.Prefix, err = existing.digest(a.Stderr)
		if err != nil {
			return err
		}

		regions, err := a.regionsOf(cmd.Context(), &f)
		if err != nil {
			return err
		}

		owner, consumer := args[0], args[1]
		switch {
		case len(regions) == 1:
			err = a.addKey(cmd.Context(), &f, regions[0], path(owner, consumer), consumer, *rq)
		case rq.Budget != 0:
			return errBudgetInRegions
		default:
			err = a.addKeyEverywhere(cmd.Context(), &f, regions, path(owner, consumer), owner, consumer, *rq)
		}
		return withKeyFlags(err)
	}

	f.add(cmd)
	cmd.Flags().StringVar(&rq.Expires, "expires", "",
		"`WHEN` the new key expires: a duration such as 90d, a date (at 00:00 UTC) or an RFC 3339 time; defaults to keyLifetime")
	cmd.Flags().StringVar(&rq.Name, "name", "", "a `NAME` that says what the new key is for")
	cmd.Flags().StringVar(&existing.file, "key-file", "", "`FILE` containing an existing API key on a single line")
	cmd.Flags().StringVar(&existing.sha256, "sha256", "", "SHA-256 hash of an existing API key, as 64 `HEX` digits")
	cmd.Flags().BoolVar(&existing.weak, "weak", false,
		fmt.Sprintf("accept a key shorter than %d characters, even though it may be guessable", consumercsv.MinKeyChars))
	return cmd
}

// addKey adds a key in the only region. Nothing but a generated key goes to standard output with it.
func (a *app) addKey(
	ctx context.Context, f *clientFlags, r client.Region, path, consumer string, key api.KeyRequest,
) (err error) {
	var body []byte
	key.Prefix = ""
	if key != (api.KeyRequest{}) { // older nodes reject the prefix
		if body, err = json.Marshal(key); err != nil {
			return err
		}
	}

	rq := api.Request{Method: http.MethodPost, Path: path, Body: body}
	err = a.callRegion(ctx, r, f, rq, func(response *api.Answer, out *bytes.Buffer) error {
		var added api.KeyRotation
		if err := client.Decode(response.Body, &added); err != nil {
			return err
		}

		a.warnOfKey(added.Warnings)
		a.noteOldKeys(added.OldKeys)
		switch {
		case added.Key == "":
			fmt.Fprintf(out, "%s: %s\n", cli.Cell(consumer), keyState(&added.KeyAddition))
			return nil
		case len(added.Pending) > 0:
			fmt.Fprintf(a.Stderr, "warning: %s\n", keyState(&added.KeyAddition))
		case added.ExpiresAt != "":
			fmt.Fprintf(a.Stderr, "note: the new key expires at %s\n", cli.Cell(added.ExpiresAt))
		}

		a.announceKey()
		fmt.Fprintln(out, added.Key)
		return nil
	})

	if err == nil && r.Missed != nil {
		if key.SHA256 == "" {
			r.Missed.Hint = keyFileHint
		}
		return r.Missed
	}
	return err
}

// noteOldKeys says when the keys that a rotation has replaced stop working.
func (a *app) noteOldKeys(keys []api.Key) {
	for _, k := range keys {
		verb := "expires"
		if hasExpired(k) {
			verb = "expired"
		}
		fmt.Fprintf(a.Stderr, "note: the old key %s… %s at %s\n", cli.Cell(k.Prefix), verb, cli.Cell(k.ExpiresAt))
	}
}

func hasExpired(k api.Key) bool {
	at, err := time.Parse(time.RFC3339, k.ExpiresAt)
	return err == nil && !at.After(time.Now())
}

// lastExpiry returns when the last of the keys expires, or "" if that never happens.
func lastExpiry(keys []api.Key) (last string) {
	for _, k := range keys {
		if k.ExpiresAt == "" {
			return ""
		}
		last = max(last, k.ExpiresAt) // times in UTC sort as strings
	}
	return last
}

// keyState says where a new key works.
func keyState(k *api.KeyAddition) string {
	state := fmt.Sprintf("the key is valid%s; its prefix is %s",
		cmp.Or(display.NotYetOn(k.Pending), " on all nodes"), cli.Cell(k.Prefix))
	if k.ExpiresAt != "" {
		state += "; it expires at " + cli.Cell(k.ExpiresAt)
	}
	return state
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

// digest returns the digest and prefix of the key to add, or nothing if the node should generate one.
func (k *existingKey) digest(stderr io.Writer) (sha256, prefix string, err error) {
	switch {
	case k.file != "" && k.sha256 != "":
		return "", "", cli.Usagef("--key-file cannot be combined with --sha256")
	case k.weak && k.file == "":
		return "", "", cli.Usagef("--weak requires --key-file")
	case k.file != "":
		key, err := readSecret("--key-file", k.file)
		if err != nil {
			return "", "", err
		}

		if fault := consumercsv.KeyFault(key, k.weak); fault != "" {
			return "", "", cli.Usagef("--key-file %s: the key %s", k.file, fault)
		}
		if strings.HasPrefix(key, `"`) && strings.HasSuffix(key, `"`) {
			fmt.Fprintf(stderr, "warning: --key-file %s: the quotation marks count as part of the key, "+
				"so clients must send them too\n", k.file)
		}
		return consumercsv.SHA256(key), api.CreatedKeyPrefix(key), nil
	}
	return k.sha256, "", nil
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
			rq := api.Request{Method: http.MethodDelete, Path: api.KeyPath(args[0], args[1], args[2])}
			return a.callAllRegions(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				var d api.KeyDeletion
				if err := client.Decode(response, &d); err != nil {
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
func stillAccepted(pending []string, revoked string) string {
	if len(pending) == 0 {
		return ""
	}
	return display.NotYetOn(pending) + ", which may still accept " + revoked
}
