package cli

import (
	_ "embed" // for VERSION
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/mod/module"
)

// Version is the output of `tollgate version --json`.
type Version struct {
	program string
	Version string `json:"version"`
	// Commit is empty if unknown, and ends in "+dirty" if the checkout had uncommitted changes.
	Commit   string `json:"commit"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// String returns a human-readable version line.
func (v Version) String() string {
	commit := ""
	if v.Commit != "" {
		commit = "commit " + v.Commit + ", "
	}
	return fmt.Sprintf("%s %s (%s%s, %s)", v.program, v.Version, commit, v.Go, v.Platform)
}

// number is the release number. Between releases, it is the next number followed by "-dev".
//
//go:embed VERSION
var number string

// ReadVersion returns the program's version. If version or commit is empty, it comes from Go's build
// information. A development build combines the next release number with the commit's time and hash, as in
// 1.0.0-dev.20261222143700+02924e3.
func ReadVersion(program, version, commit string) Version {
	v := Version{
		program:  program,
		Version:  version,
		Commit:   commit,
		Go:       runtime.Version(),
		Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}

	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	committedAt, buildCommit := commitOf(info)
	if v.Commit == "" {
		v.Commit = buildCommit
	}
	if v.Version == "" {
		v.Version = versionOf(strings.TrimSpace(number), committedAt, buildCommit)
	}
	return v
}

// versionOf appends the commit's time and hash to a development version.
func versionOf(number string, at time.Time, commit string) string {
	if !strings.HasSuffix(number, "-dev") || at.IsZero() || commit == "" {
		return number
	}

	name, dirty, _ := strings.Cut(commit, "+")
	number += "." + at.UTC().Format("20060102150405") + "+" + name[:min(len(name), 7)]
	if dirty != "" {
		number += "." + dirty
	}
	return number
}

// commitOf returns a build's commit and its time, or zero values if they are unknown. For a program built with
// `go install`, they are only available from the module's pseudo-version, such as
// v0.0.0-20261222143700-02924e3a1b2c.
func commitOf(info *debug.BuildInfo) (at time.Time, commit string) {
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}

	commit = settings["vcs.revision"]
	if commit != "" {
		if settings["vcs.modified"] == "true" {
			commit += "+dirty"
		}
		at, _ = time.Parse(time.RFC3339, settings["vcs.time"])
		return at, commit
	}

	if version := info.Main.Version; module.IsPseudoVersion(version) {
		at, _ = module.PseudoVersionTime(version)
		commit, _ = module.PseudoVersionRev(version)
	}
	return at, commit
}

// VersionCommand returns the version subcommand.
func (p *Process) VersionCommand(v Version) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  Takes(),
		RunE: func(*cobra.Command, []string) error {
			if !asJSON {
				return p.Print([]byte(v.String() + "\n"))
			}
			return p.PrintJSON(v)
		},
	}

	cmd.Flags().BoolVar(&asJSON, FlagJSON, false, "print the result as JSON")
	return cmd
}
