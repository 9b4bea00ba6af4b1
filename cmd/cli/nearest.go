package cli

import (
	"errors"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tollgate/tollgate/store/config/spelling"
)

// flagError is what is wrong with a flag, with the one that was probably meant.
func flagError(cmd *cobra.Command, err error) error {
	var invalid *pflag.InvalidValueError
	var number *strconv.NumError
	if errors.As(err, &invalid) && errors.As(err, &number) {
		want := "a number"
		if strings.HasPrefix(invalid.GetFlag().Value.Type(), "int") {
			want = "a whole number"
		}
		return Usagef("--%s %s: must be %s", invalid.GetFlag().Name, invalid.GetValue(), want)
	}
	var unknown *pflag.NotExistError
	if !errors.As(err, &unknown) || len(unknown.GetSpecifiedName()) < 2 {
		return &UsageError{err}
	}
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	if near := spelling.Nearest(unknown.GetSpecifiedName(), names); near != "" {
		return Usagef("%w; did you mean --%s?", err, near)
	}
	return &UsageError{err}
}

// Closest is the name that takes the fewest changes of a letter to become.
func Closest(name string, names []string) string {
	best, least := "", len(name)+1
	for _, candidate := range names {
		if d := spelling.Distance(name, candidate); d < least {
			best, least = candidate, d
		}
	}
	return best
}
