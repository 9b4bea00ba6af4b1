package reference

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// commandOrGroup matches a group title or a command in `tollgate --help`.
var commandOrGroup = regexp.MustCompile(`^(?:(\w.*):|  ([a-z]+) {2,}(.*))$`)

// commands generates the command table from the program's help.
func commands(t *testing.T, _ []string) string {
	help := helpOf(t)
	var rows [][]string
	group := ""
	for line := range strings.Lines(help) {
		m := commandOrGroup.FindStringSubmatch(strings.TrimSuffix(line, "\n"))
		switch {
		case m == nil:
		case m[1] != "":
			group = m[1]
		default:
			rows = append(rows, []string{group, "`" + m[2] + "`", sentence(m[3])})
			group = ""
		}
	}
	if len(rows) == 0 {
		t.Errorf("no command in\n%s", help)
	}
	return table([]string{"group", "command", "effect"}, rows)
}

func helpOf(t *testing.T, command ...string) string {
	t.Helper()
	help, err := exec.Command("go", append([]string{"run", "../../cmd/tollgate"}, append(command, "--help")...)...).Output()
	if err != nil {
		t.Fatalf("tollgate %v --help: %v", command, err)
	}
	return string(help)
}
