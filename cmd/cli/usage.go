package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"

	"github.com/mattn/go-runewidth"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tollgate/tollgate/store/config/spelling"
)

// FlagJSON is the flag that selects JSON output.
const FlagJSON = "json"

// UsageError is an invalid command line or configuration, detected before anything was attempted. It exits with
// status Usage.
type UsageError struct{ Err error }

func (e *UsageError) Error() string { return e.Err.Error() }
func (e *UsageError) Unwrap() error { return e.Err }

// StatusError exits with the given status and prints nothing, because the error has already been reported.
type StatusError struct{ Status int }

func (e *StatusError) Error() string { return fmt.Sprintf("exit status %d", e.Status) }

// Usagef returns a formatted UsageError.
func Usagef(format string, args ...any) error {
	return &UsageError{fmt.Errorf(format, args...)}
}

// Takes requires the named positional arguments to be present and non-empty. A name in brackets is optional.
func Takes(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > len(names) && cmd.HasAvailableSubCommands() {
			return noSubcommand(cmd, args[0], names)
		}
		if len(args) > len(names) {
			return Usagef("unexpected argument %q; expected %s", args[len(names)], argumentList(names))
		}

		for i, name := range names {
			switch {
			case i < len(args) && args[i] == "":
				return Usagef("%s is empty", strings.Trim(name, "[]"))
			case i >= len(args) && !strings.HasPrefix(name, "["):
				return Usagef("%s is missing", name)
			}
		}
		return nil
	}
}

func argumentList(names []string) string {
	if len(names) == 0 {
		return "no arguments"
	}
	return strings.Join(names, " ")
}

// noSubcommand reports too many arguments for a command that also has subcommands. The usual cause is a wrong
// guess at a subcommand's name.
func noSubcommand(cmd *cobra.Command, name string, arguments []string) error {
	var names []string
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}

	otherwise := argumentList(arguments)
	if len(arguments) > 0 {
		otherwise = "only " + otherwise
	}
	return Usagef("%q is not a subcommand; expected %s, or %s", name, alternatives(names), otherwise)
}

// alternatives formats a non-empty list as "a, b or c".
func alternatives(names []string) string {
	last := len(names) - 1
	if last == 0 {
		return names[0]
	}
	return strings.Join(names[:last], ", ") + " or " + names[last]
}

func noCommand(root *cobra.Command, name string) error {
	message := fmt.Sprintf("unknown command %q", name)
	if near := root.SuggestionsFor(name); len(near) > 0 {
		message += "; did you mean " + strings.Join(near, " or ") + "?"
	}
	return Usagef("%s", message)
}

// helpCommand is like cobra's, except that an unknown command is a usage error.
func helpCommand(root *cobra.Command) *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND]",
		Short: "Show help for a command",
		RunE: func(_ *cobra.Command, args []string) error {
			cmd, rest, err := root.Find(args)
			if err != nil || len(rest) > 0 {
				return noCommand(root, strings.Join(args, " "))
			}
			cmd.InitDefaultHelpFlag()
			return cmd.Help()
		},
	}
}

// flagError converts a flag parsing error to a UsageError, and suggests a correction for an unknown flag.
func flagError(cmd *cobra.Command, err error) error {
	var invalid *pflag.InvalidValueError
	var number *strconv.NumError
	if errors.As(err, &invalid) && errors.As(err, &number) {
		want := "a number"
		if strings.HasPrefix(invalid.GetFlag().Value.Type(), "int") {
			want = "an integer"
		}
		return Usagef("invalid --%s %s: must be %s", invalid.GetFlag().Name, invalid.GetValue(), want)
	}
	if invalid != nil && invalid.GetFlag().Value.Type() == "amount" {
		return Usagef("invalid --%s %s: %w", invalid.GetFlag().Name, invalid.GetValue(), invalid.Unwrap())
	}

	var unknown *pflag.NotExistError
	if !errors.As(err, &unknown) || len(unknown.GetSpecifiedName()) < 2 {
		return &UsageError{err}
	}

	var names, longer []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		names = append(names, f.Name)
		if strings.HasPrefix(f.Name, unknown.GetSpecifiedName()+"-") {
			longer = append(longer, "--"+f.Name)
		}
	})

	if len(longer) > 0 { // edit distance would just pick the shortest of these
		return Usagef("%w; did you mean %s?", err, alternatives(longer))
	}
	if near := spelling.Nearest(unknown.GetSpecifiedName(), names); near != "" {
		return Usagef("%w; did you mean --%s?", err, near)
	}
	return &UsageError{err}
}

// Closest returns the entry in names with the smallest edit distance to name.
func Closest(name string, names []string) string {
	best := ""
	bestDistance := len(name) + 1
	for _, candidate := range names {
		if d := spelling.Distance(name, candidate); d < bestDistance {
			best = candidate
			bestDistance = d
		}
	}
	return best
}

// Line returns b with exactly one trailing newline.
func Line(b []byte) []byte { return append(bytes.TrimRight(b, "\n"), '\n') }

// Table writes rows under a header. Columns are aligned by display width, so a Hangul or Chinese character
// counts as two.
func Table(out io.Writer, header string, rows [][]string) error {
	lines := [][]string{strings.Split(header, "|")}
	for _, row := range rows {
		line := make([]string, len(row))
		for i := range row {
			line[i] = Cell(row[i])
		}
		lines = append(lines, line)
	}

	widths := make([]int, len(lines[0]))
	for _, line := range lines {
		for i, text := range line {
			widths[i] = max(widths[i], displayed.StringWidth(text))
		}
	}

	var b strings.Builder
	for _, line := range lines {
		for i, text := range line {
			b.WriteString(text)
			if i < len(line)-1 {
				const gap = 2
				b.WriteString(strings.Repeat(" ", widths[i]-displayed.StringWidth(text)+gap))
			}
		}
		b.WriteByte('\n')
	}
	_, err := io.WriteString(out, b.String())
	return err
}

// displayed measures display width. It ignores the locale, so that tables look the same everywhere.
var displayed = &runewidth.Condition{StrictEmojiNeutral: true}

// Cell makes untrusted text safe for a terminal by escaping tabs, control sequences and other unprintable
// characters. An empty string becomes "-".
func Cell(s string) string {
	if s == "" {
		return "-"
	}

	var b strings.Builder
	for _, c := range s {
		if unicode.IsPrint(c) {
			b.WriteRune(c)
			continue
		}
		quoted := strconv.QuoteRune(c)
		b.WriteString(quoted[1 : len(quoted)-1])
	}
	return b.String()
}

// YesNo formats a boolean for a table.
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// Plural formats a count with its noun, such as "2 keys".
func Plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return strconv.Itoa(n) + " " + thing + "s"
}

// ShellQuote quotes s as a single word for a POSIX shell.
func ShellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
