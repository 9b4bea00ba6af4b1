package toast

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

// TestProductFields: the description has the members that the parser reads.
func TestProductFields(t *testing.T) {
	_, err := Parse([]byte(`{"product":"p","apis":["a"],"consumerClaim":{"issuer":"i","claim":"c","x":1},"x":1}`), ParseOptions{})
	var problems config.Problems
	if !errors.As(err, &problems) || len(problems) != 2 {
		t.Fatal(err)
	}
	compare := func(problem config.Problem, fields []Field) {
		var names []string
		for _, f := range fields {
			names = append(names, f.Name)
		}
		_, reads, _ := strings.Cut(problem.Message, " has ")
		got := strings.Split(reads, ", ")
		slices.Sort(got)
		slices.Sort(names)
		if !slices.Equal(got, names) {
			t.Errorf("%s: the parser reads %v, and described are %v", problem.Path, got, names)
		}
	}
	compare(problems[0], ProductFields[slices.IndexFunc(ProductFields, func(f Field) bool { return f.Name == "consumerClaim" })].Fields)
	compare(problems[1], ProductFields)
}
