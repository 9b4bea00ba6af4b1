package cli

import (
	"os/exec"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"
)

// TestVersionOfBuild checks that every build reports its release, and that a development build also reports its
// commit, however it was built.
func TestVersionOfBuild(t *testing.T) {
	t.Parallel()
	git := []debug.BuildSetting{{Key: "vcs.revision", Value: "02924e3a1b2c4d5e"}, {Key: "vcs.time", Value: "2026-12-22T15:37:00+01:00"}}
	for name, c := range map[string]struct {
		number string
		info   debug.BuildInfo
		want   string
	}{
		"a release":                 {"1.0.0", debug.BuildInfo{Settings: git}, "1.0.0"},
		"go build":                  {"1.0.1-dev", debug.BuildInfo{Settings: git}, "1.0.1-dev.20261222143700+02924e3"},
		"go build, with changes":    {"1.0.1-dev", debug.BuildInfo{Settings: append(git, debug.BuildSetting{Key: "vcs.modified", Value: "true"})}, "1.0.1-dev.20261222143700+02924e3.dirty"},
		"go install of a commit":    {"1.0.1-dev", debug.BuildInfo{Main: debug.Module{Version: "v1.0.1-0.20261222143700-02924e3a1b2c"}}, "1.0.1-dev.20261222143700+02924e3"},
		"go install of a release":   {"1.0.0", debug.BuildInfo{Main: debug.Module{Version: "v1.0.0"}}, "1.0.0"},
		"without git":               {"1.0.1-dev", debug.BuildInfo{}, "1.0.1-dev"},
		"without git, by a release": {"1.0.0", debug.BuildInfo{}, "1.0.0"},
	} {
		at, commit := commitOf(&c.info)
		if got := versionOf(c.number, at, commit); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// TestVersionOfCheckout checks that make and the program derive the same version.
func TestVersionOfCheckout(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "../../scripts/release/version").Output()
	if err != nil {
		t.Fatal(err)
	}
	want := regexp.MustCompile(`^` + regexp.QuoteMeta(strings.TrimSpace(number)) + `(\.\d{14}\+[0-9a-f]{7}(\.dirty)?)?\n$`)
	if !want.Match(out) {
		t.Errorf("scripts/release/version prints %q, want %s", out, want)
	}
}
