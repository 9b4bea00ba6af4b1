// Package cli implements the command-line conventions that Tollgate's programs share: argument checking, error
// reporting, output formatting and exit statuses.
package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/mattn/go-isatty"
	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/proxy/httpreq"
)

// Exit statuses.
const (
	Done   = 0
	Failed = 1 // the operation failed or was rejected
	Usage  = 2 // invalid arguments or configuration
)

// Process contains a command's streams and environment, so that tests can replace them.
type Process struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Env            map[string]string
	// Terminal is true if both Stdin and Stderr are terminals.
	Terminal bool
}

// Confirm prompts before an irreversible action. It skips the prompt if the session is not interactive.
func (p *Process) Confirm(question string) error {
	if !p.Terminal {
		return nil
	}

	fmt.Fprintf(p.Stderr, "%s [y/N] ", question)
	response, err := bufio.NewReader(p.Stdin).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if word := strings.ToLower(strings.TrimSpace(response)); word != "y" && word != "yes" {
		return errors.New("nothing was changed")
	}
	return nil
}

// IsTerminal reports whether stream is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && isatty.IsTerminal(f.Fd())
}

// Environment converts NAME=value entries to a map.
func Environment(lines []string) map[string]string {
	env := make(map[string]string, len(lines))
	for _, line := range lines {
		if name, value, ok := strings.Cut(line, "="); ok {
			env[name] = value
		}
	}
	return env
}

// Root returns a program's root command.
func (p *Process) Root(name, short string, v Version) *cobra.Command {
	root := &cobra.Command{
		Use:           name,
		Short:         short,
		Version:       v.String(),
		SilenceErrors: true, // Complain prints them
		SilenceUsage:  true,
		Args:          cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return Usagef("no command given; run `%s help` for a list", name)
			}
			return noCommand(cmd, args[0])
		},
		SuggestionsMinimumDistance: 2,
		CompletionOptions:          cobra.CompletionOptions{HiddenDefaultCmd: true},
	}

	// Declare --json as a boolean here, so that cobra treats the next word as the subcommand. The subcommand
	// then accepts or rejects the flag.
	root.Flags().Bool(FlagJSON, false, "")
	_ = root.Flags().MarkHidden(FlagJSON) // cannot fail: the flag exists

	root.SetHelpCommand(helpCommand(root))
	root.SetVersionTemplate("{{.Version}}\n")
	root.SetIn(p.Stdin)
	root.SetOut(p.Stdout)
	root.SetErr(p.Stderr)
	root.SetFlagErrorFunc(flagError)
	return root
}

// Execute runs the command selected by args and returns the exit status.
func (p *Process) Execute(ctx context.Context, root *cobra.Command, args []string) int {
	if args == nil {
		args = []string{} // with nil, cobra would use os.Args
	}
	root.SetArgs(args)
	command, err := root.ExecuteContextC(ctx)
	if err == nil {
		return Done
	}

	var status *StatusError
	if errors.As(err, &status) {
		return status.Status
	}

	p.Complain(command, err)
	var usage *UsageError
	if errors.As(err, &usage) {
		return Usage
	}
	return Failed
}

// Complain prints an error, with the command's name on the first line and any further lines indented.
func (p *Process) Complain(command *cobra.Command, err error) {
	lines := strings.Split(strings.TrimRight(err.Error(), "\n"), "\n")
	fmt.Fprintf(p.Stderr, "%s: %s\n", command.CommandPath(), lines[0])
	for _, line := range lines[1:] {
		fmt.Fprintf(p.Stderr, "  %s\n", line)
	}

	var usage *UsageError
	if errors.As(err, &usage) {
		fmt.Fprintf(p.Stderr, "See: %s --help\n", command.CommandPath())
	}
}

// Print writes to standard output and reports failures such as a full disk.
func (p *Process) Print(b []byte) error {
	if _, err := p.Stdout.Write(b); err != nil {
		return fmt.Errorf("cannot write the output: %w", err)
	}
	return nil
}

// PrintJSON writes a value as one line of JSON.
func (p *Process) PrintJSON(v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return p.Print(Line(b))
}

// SplitAddress returns the request target in a URL verbatim, because net/url would re-encode it. The host
// result is false if the address consists of only a target.
func SplitAddress(address string) (target string, host bool, err error) {
	if strings.HasPrefix(address, "/") {
		return address, false, nil
	}

	u, err := url.Parse(address)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
		return "", false, Usagef("%q must be a URL such as http://127.0.0.1:8001/shop/items, or only its path and query",
			address)
	}
	if u.User != nil {
		return "", false, Usagef("%q contains a username, which would overwrite the signature in the Authorization header; remove it",
			address)
	}

	_, rest, _ := strings.Cut(address, "://")
	start := strings.IndexAny(rest, "/?#")
	switch {
	case start < 0:
		return "/", true, nil
	case rest[start] == '/':
		return rest[start:], true, nil
	}
	return "/" + rest[start:], true, nil
}

// CheckCall returns an error for a request that the gateway would reject before it even checks the signature.
func CheckCall(method, target string) error {
	var r httpreq.Request
	err := r.Check(&httpreq.Head{Method: []byte(method), Target: []byte(target), Old: true}, 0)
	if err != nil {
		return Usagef("%s %s: the gateway would reject this request: %w", Cell(method), Cell(target), err)
	}
	return nil
}

// Environment variables for the signing commands.
const (
	EnvSecretKey     = "TOLLGATE_SECRET_KEY"
	EnvSecretKeyFile = "TOLLGATE_SECRET_KEY_FILE"
)

// maxSecretKeyBytes is the maximum length of an API's secretKey.
const maxSecretKeyBytes = 4096

// maxLineEnds allows for trailing newlines in a secret key file.
const maxLineEnds = 16

// SecretKeyFlags supply the secretKey of an API's HMAC or JWT plugin.
type SecretKeyFlags struct{ Key, File string }

// Add registers the flags with cmd.
func (f *SecretKeyFlags) Add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.Key, "secret-key", "",
		"the API's `SECRET` key; visible to other users and in your shell history, so prefer --secret-key-file (env "+EnvSecretKey+")")
	flags.StringVar(&f.File, "secret-key-file", "",
		"`FILE` containing the API's secret key; trailing newlines are ignored (env "+EnvSecretKeyFile+")")
}

// SecretKey returns the secret key from the flags, or else from the environment.
func (p *Process) SecretKey(f *SecretKeyFlags) (string, error) {
	switch {
	case f.Key != "" && f.File != "":
		return "", Usagef("--secret-key cannot be combined with --secret-key-file")
	case f.Key != "":
		return checkSecretKey("--secret-key", f.Key)
	case f.File != "":
		return readSecretKey("--secret-key-file", f.File)
	case p.Env[EnvSecretKey] != "" && p.Env[EnvSecretKeyFile] != "":
		return "", Usagef("%s and %s are both set; unset one of them", EnvSecretKey, EnvSecretKeyFile)
	case p.Env[EnvSecretKey] != "":
		return checkSecretKey(EnvSecretKey, p.Env[EnvSecretKey])
	case p.Env[EnvSecretKeyFile] != "":
		return readSecretKey(EnvSecretKeyFile, p.Env[EnvSecretKeyFile])
	}
	return "", Usagef("the API's secret key is required; set it with --secret-key-file or %s", EnvSecretKey)
}

// readSecretKey reads a secret key file. It strips trailing newlines but keeps spaces, which can be part of the
// key. It rejects a second line, which would make every signature wrong. The setting name is used in errors.
func readSecretKey(setting, file string) (string, error) {
	raw, err := node.ReadSecretFile(file, 2*maxSecretKeyBytes+maxLineEnds)
	if err != nil {
		return "", Usagef("%s %w", setting, err)
	}

	key := strings.TrimRight(string(raw), "\r\n")
	if strings.ContainsAny(key, "\r\n") {
		return "", Usagef("%s %s: must contain only the key, on one line; if the key contains newlines, use --secret-key",
			setting, file)
	}
	if !utf8.ValidString(key) {
		return "", Usagef("%s %s: is not valid UTF-8, so it cannot be an API's secret key", setting, file)
	}
	return checkSecretKey(setting+" "+file, key)
}

// checkSecretKey rejects a key that is empty or too long.
func checkSecretKey(setting, key string) (string, error) {
	var problem string
	switch {
	case key == "":
		problem = "is empty"
	case len(key) > maxSecretKeyBytes:
		problem = fmt.Sprintf("is longer than %d bytes; check that it is the right key", maxSecretKeyBytes)
	default:
		return key, nil
	}
	return "", Usagef("%s: %s", setting, problem)
}
