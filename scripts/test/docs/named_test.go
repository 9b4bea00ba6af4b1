package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest/program"
)

var (
	flagName = regexp.MustCompile(`--[a-z][a-z-]*`)
	// invoked matches a tollgate invocation, up to the end of the shell command.
	invoked = regexp.MustCompile(`(?:^|[ /(])tollgate ([a-z]+)((?:[^|&;>\n]|\\\n)*)`)
	// listed matches a command in tollgate's help.
	listed = regexp.MustCompile(`(?m)^  ([a-z]+) +[A-Za-z]`)
	target = regexp.MustCompile(`(?m)^make ((?:bin/)?[a-z-]+)`)
)

// TestNamed checks that the commands, flags and make targets in the docs exist, even in blocks that no test
// runs.
func TestNamed(t *testing.T) {
	help := helps{}
	makefile := readPage(t, "Makefile")
	for _, page := range append([]string{"ARCHITECTURE.md", "CONTRIBUTING.md"}, userPages(t)...) {
		texts := inlineCode(t, page)
		for _, b := range blocks(t, page) {
			if b.language == "sh" {
				texts = append(texts, b.text)
			}
		}
		for _, text := range texts {
			for _, m := range invoked.FindAllStringSubmatch(text, -1) {
				said, ok := help.of(t, m[1])
				if !ok {
					t.Errorf("%s: there is no command tollgate %s", page, m[1])
				}
				for _, flag := range flagName.FindAllString(m[2], -1) {
					if ok && !hasWord(said, flag) {
						t.Errorf("%s: tollgate %s has no flag %s", page, m[1], flag)
					}
				}
			}
			if flagName.FindString(text) == text && !help.anywhere(t, text) {
				t.Errorf("%s: neither tollgate node nor another command has a flag %s", page, text)
			}
			for _, m := range target.FindAllStringSubmatch(text, -1) {
				if !strings.Contains(makefile, "\n"+m[1]+":") {
					t.Errorf("%s: there is no make %s", page, m[1])
				}
			}
		}
	}
}

// generated is the page that lists all commands.
const generated = "docs/reference/cli.md"

// TestEachCommand checks that every command is explained on a page other than the generated list.
func TestEachCommand(t *testing.T) {
	help, err := exec.Command(program.Path(t), "--help").Output()
	if err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	for _, page := range userPages(t) {
		if page != generated {
			text.WriteString(strings.Join(strings.Fields(readPage(t, page)), " "))
		}
	}
	all := listed.FindAllStringSubmatch(string(help), -1)
	if len(all) == 0 {
		t.Fatalf("no command in\n%s", help)
	}
	for _, m := range all {
		if m[1] != "help" && !hasWord(text.String(), "tollgate "+m[1]) {
			t.Errorf("no page has tollgate %s", m[1])
		}
	}
}

// hasWord reports whether text contains word, and not just as a prefix of another word.
func hasWord(text, word string) bool {
	return regexp.MustCompile(regexp.QuoteMeta(word) + `(?:[^a-z_-]|$)`).MatchString(text)
}

// helps maps command names to their help text. The empty name has the program's own help.
type helps map[string]string

// of returns the help of a command and its subcommands. ok is false if there is no such command.
func (h helps) of(t *testing.T, command string) (said string, ok bool) {
	t.Helper()
	if _, asked := h[command]; !asked {
		out, err := exec.Command(program.Path(t), command, "--help").CombinedOutput()
		if err != nil || !strings.Contains(string(out), "tollgate "+command) {
			out = nil
		}
		h[command] = string(out)
		for _, m := range listed.FindAllStringSubmatch(string(out), -1) { // include its subcommands
			if own, err := exec.Command(program.Path(t), command, m[1], "--help").Output(); err == nil {
				h[command] += string(own)
			}
		}
	}
	return h[command], h[command] != ""
}

// anywhere reports whether a flag is a node setting or belongs to any command.
func (h helps) anywhere(t *testing.T, flag string) bool {
	t.Helper()
	for _, s := range node.Settings {
		if "--"+s.Name == flag {
			return true
		}
	}

	if h[""] == "" {
		all, err := exec.Command(program.Path(t), "--help").Output()
		if err != nil {
			t.Fatal(err)
		}
		h[""] = string(all)
	}
	for _, m := range listed.FindAllStringSubmatch(h[""], -1) {
		if said, _ := h.of(t, m[1]); hasWord(said, flag) {
			return true
		}
	}
	return false
}

// TestNeeds checks that missing tools are reported with installation instructions.
func TestNeeds(t *testing.T) {
	bare := t.TempDir() // contains only the tools that the script itself uses
	for _, name := range []string{"sh", "sed", "tail"} {
		file, err := exec.LookPath(name)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(file, filepath.Join(bare, name)); err != nil {
			t.Fatal(err)
		}
	}
	old := filepath.Join(t.TempDir(), "go")
	const says = "#!/bin/sh\ncase $1 in env) echo cc-that-is-not-there;; *) echo 'go: go.mod requires go >= 1.99'; exit 1;; esac\n"
	if err := os.WriteFile(old, []byte(says), 0o700); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		"test go":             "make test needs Go 1.26.0, but go was not found: install it from https://go.dev/dl",
		"check go git":        "make check needs git: install it with your package manager",
		"GO=" + old + " go":   "go is older or broken: install it from https://go.dev/dl (go: go.mod requires go >= 1.99)",
		"GO=" + old + " race": "a C compiler for the race detector, but cc-that-is-not-there was not found: apt install gcc libc6-dev",
	} {
		cmd := exec.Command(filepath.Join(bare, "sh"), append([]string{"scripts/needs"}, strings.Fields(args)...)...)
		cmd.Dir = root
		cmd.Env = []string{"PATH=" + bare}
		if given, isGo := strings.CutPrefix(strings.Fields(args)[0], "GO="); isGo {
			cmd.Env = append(cmd.Env, "GO="+given)
		}
		out, err := cmd.CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v, %s", args, err, out)
		}
	}
}

// TestTargetsSayWhatTheyNeed checks that every make target that uses Go checks for it first.
func TestTargetsSayWhatTheyNeed(t *testing.T) {
	name, looks := "", false
	for line := range strings.Lines(readPage(t, "Makefile")) {
		recipe, isRecipe := strings.CutPrefix(line, "\t")
		switch {
		case !isRecipe:
			name, _, _ = strings.Cut(line, ":")
			looks = false
		case strings.HasPrefix(recipe, "$(NEEDS)"):
			looks = true
		case !looks && (strings.Contains(recipe, "$(GO)") || strings.Contains(recipe, "$(RELEASE)")):
			t.Errorf("make %s uses Go and does not look for it first: %s", name, recipe)
		}
	}
}
