package reference

import (
	"fmt"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest/program"
)

// help is the parsed output of `tollgate COMMAND --help`.
type help struct {
	description, usage, examples string
	aliases                      []string
	subcommands                  []listedCommand
	flags, globalFlags           [][]string
}

type listedCommand struct{ group, name, summary string }

var (
	// helpSection matches a section title and the indented lines below it.
	helpSection = regexp.MustCompile(`(?m)^(\w[^\n:]*):\n((?:  .*\n)+)`)
	// helpFlag matches a flag with its placeholder, and its description.
	helpFlag = regexp.MustCompile(`^ +((?:-\w, )?--.+?) {2,}(\S.*)$`)
	// helpCode matches existing code spans, and the words of a description that need one to survive Markdown.
	helpCode = regexp.MustCompile("`[^`]*`|--[a-z][a-z0-9-]*|\\*\\.\\w+|\\*{2,}|\\w+~\\w+|TOLLGATE_\\w*")
)

// commands generates the command reference from the program's help.
func commands(t *testing.T, _ []string) string {
	binary := program.Path(t)
	var b strings.Builder
	root := helpOf(t, binary, nil)
	var rows [][]string
	for i, c := range root.subcommands {
		if i > 0 && c.group == root.subcommands[i-1].group {
			c.group = ""
		}
		rows = append(rows, []string{c.group, fmt.Sprintf("[`%s`](#tollgate-%[1]s)", c.name), sentence(c.summary)})
	}
	b.WriteString(table([]string{"group", "command", "description"}, rows))
	b.WriteString("\n### Global flags\n\n" + flagTable(root.globalFlags))
	var write func(path []string)
	write = func(path []string) {
		h := helpOf(t, binary, path)
		h.write(&b, path, root.globalFlags)
		for _, c := range h.subcommands {
			write(append(slices.Clone(path), c.name))
		}
	}
	for _, c := range root.subcommands {
		write([]string{c.name})
	}
	return b.String()
}

// write writes a command's section. It names the global flags only if the command lacks some of them.
func (h help) write(b *strings.Builder, path []string, global [][]string) {
	fmt.Fprintf(b, "\n### tollgate %s\n\n%s\n\n```usage\n%s\n```\n", strings.Join(path, " "), sentence(markdown(h.description)), h.usage)
	for _, alias := range h.aliases {
		fmt.Fprintf(b, "\nAlias: `%s`.\n", alias)
	}
	if path[0] == "node" {
		b.WriteString("\nThe flags are described in [Node settings](settings.md).\n")
	} else if len(h.flags) > 0 {
		b.WriteString("\n" + flagTable(h.flags))
	}
	switch {
	case len(h.globalFlags) == len(global):
		b.WriteString("\nAccepts the [global flags](#global-flags).\n")
	case len(h.globalFlags) > 0:
		b.WriteString("\nAccepts these global flags:\n\n" + flagTable(h.globalFlags))
	}
	if h.examples != "" {
		fmt.Fprintf(b, "\n```sh by hand\n%s```\n", h.examples)
	}
}

func flagTable(flags [][]string) string {
	var rows [][]string
	for _, f := range flags {
		rows = append(rows, []string{"`" + f[0] + "`", sentence(markdown(f[1]))})
	}
	return table([]string{"flag", "description"}, rows)
}

// markdown formats plain help text.
func markdown(text string) string {
	return helpCode.ReplaceAllStringFunc(text, func(code string) string { return "`" + strings.Trim(code, "`") + "`" })
}

// helpOf parses a command's help. It fails the test if the subcommands differ from those that shell completion
// offers, so that a change in the help's layout cannot silently drop one.
func helpOf(t *testing.T, binary string, path []string) (h help) {
	t.Helper()
	text := outputOf(t, binary, append(slices.Clone(path), "--help")...)
	before, after, _ := strings.Cut(text, "\nUsage:\n")
	h.description = strings.TrimSpace(helpSection.ReplaceAllString(before, "")) // `node` begins with an example
	listed := map[string]bool{}
	for _, section := range helpSection.FindAllStringSubmatch(before+"\nUsage:\n"+after, -1) {
		for i, line := range strings.Split(strings.TrimSuffix(section[2], "\n"), "\n") {
			flag, trimmed := helpFlag.FindStringSubmatch(line), strings.TrimSpace(line)
			switch title := section[1]; {
			case title == "Usage":
				if i == 0 {
					h.usage = trimmed
				}
			case title == "Aliases":
				h.aliases = strings.Split(trimmed, ", ")[1:]
			case strings.HasPrefix(title, "Example"):
				h.examples += trimmed + "\n"
			case flag != nil && title == "Global Flags":
				h.globalFlags = append(h.globalFlags, flag[1:])
			case flag != nil:
				if flag[1] != "-h, --help" {
					h.flags = append(h.flags, flag[1:])
				}
			default:
				name, summary, _ := strings.Cut(trimmed, " ")
				h.subcommands = append(h.subcommands, listedCommand{strings.Replace(title, "Additional Commands", "Other", 1), name, strings.TrimSpace(summary)})
				listed[name] = true
			}
		}
	}
	if got, want := slices.Sorted(maps.Keys(listed)), completionsOf(t, binary, path); !slices.Equal(got, want) {
		t.Fatalf("tollgate %v: the help lists the commands %v, but completion offers %v", path, got, want)
	}
	return h
}

// completionsOf returns the sorted subcommands that shell completion offers.
func completionsOf(t *testing.T, binary string, path []string) (names []string) {
	t.Helper()
	for _, word := range strings.Fields(outputOf(t, binary, slices.Concat([]string{"__completeNoDesc"}, path, []string{""})...)) {
		if !strings.HasPrefix(word, ":") && !strings.HasPrefix(word, "-") { // a directive for the shell, or a required flag
			names = append(names, word)
		}
	}
	slices.Sort(names)
	return names
}

func outputOf(t *testing.T, binary string, args ...string) string {
	t.Helper()
	out, err := exec.Command(binary, args...).Output()
	if err != nil {
		t.Fatalf("tollgate %v: %v", args, err)
	}
	return string(out)
}
