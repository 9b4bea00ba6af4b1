package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Alias adds a hidden second spelling for one of cmd's flags. Using both spellings is a usage error unless they
// have the same values. Alias chains itself to cmd.PreRunE, so don't replace that function afterwards.
func Alias(cmd *cobra.Command, name, alias string) {
	flags := cmd.Flags()
	flag := flags.Lookup(name)
	shown := &recorded{Value: flag.Value}
	flag.Value = &recordingValue{shown}
	if flag.DefValue == "[]" { // pflag hides an empty list's default only for its own types
		flag.DefValue = ""
	}
	hidden := &recorded{Value: shown.Value}
	flags.VarPF(hidden, alias, "", "same as --"+name).Hidden = true

	next := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case shown.values == nil:
			for _, value := range hidden.values {
				if err := flags.Set(name, value); err != nil {
					return &UsageError{err}
				}
			}
		case hidden.values != nil && !slices.Equal(shown.values, hidden.values):
			return Usagef("--%s is another name for --%s, but they have different values; use only --%[2]s", alias, name)
		}
		if next == nil {
			return nil
		}
		return next(cmd, args)
	}
}

// recorded collects a flag's values without applying them.
type recorded struct {
	pflag.Value
	values []string
}

// Set implements pflag.Value.
func (r *recorded) Set(value string) error {
	r.values = append(r.values, value)
	return nil
}

// recordingValue collects a flag's values and also applies them.
type recordingValue struct{ *recorded }

// Set implements pflag.Value.
func (r *recordingValue) Set(value string) error {
	r.values = append(r.values, value)
	return r.Value.Set(value)
}

// globalFlag is the annotation that MarkGlobal sets.
const globalFlag = "global"

// MarkGlobal lists flags under "Global Flags" in a command's help. They are not cobra's persistent flags, because
// commands that don't connect to a node must reject them, or give the same names another meaning.
func MarkGlobal(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		_ = flags.SetAnnotation(name, globalFlag, []string{"true"}) // fails only for an unknown flag
	}
}

// SplitFlags separates a command's own flags from those that MarkGlobal has marked.
func SplitFlags(flags *pflag.FlagSet) (local, global *pflag.FlagSet) {
	local = pflag.NewFlagSet("", pflag.ContinueOnError)
	global = pflag.NewFlagSet("", pflag.ContinueOnError)
	local.SortFlags = flags.SortFlags

	flags.VisitAll(func(f *pflag.Flag) {
		if f.Annotations[globalFlag] != nil {
			global.AddFlag(f)
		} else {
			local.AddFlag(f)
		}
	})
	return local, global
}

// SetGlobalFlags makes the help of root and its subcommands show a "Global Flags" section. The root command's help
// lists all the given flags, and a subcommand's help lists those that it accepts.
func SetGlobalFlags(root *cobra.Command, all *pflag.FlagSet) {
	root.Annotations = map[string]string{globalFlag: all.FlagUsages()}
	const local = "{{.LocalFlags.FlagUsages | trimTrailingWhitespaces}}"
	root.SetUsageTemplate(strings.Replace(root.UsageTemplate(), local, "{{flagSections . | trimTrailingWhitespaces}}", 1))
}

func init() { cobra.AddTemplateFunc("flagSections", flagSections) }

func flagSections(cmd *cobra.Command) string {
	local, global := SplitFlags(cmd.LocalFlags())
	if usages := global.FlagUsages() + cmd.Annotations[globalFlag]; usages != "" {
		return local.FlagUsages() + "\nGlobal Flags:\n" + usages
	}
	return local.FlagUsages()
}
