package catalog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// TestProductFields: the description has the members that the parser reads.
func TestProductFields(t *testing.T) {
	_, err := Parse([]byte(`{"product":"p","apis":["a"],"consumerClaim":{"issuer":"i","claim":"c","x":1},"x":1}`), ParseOptions{})
	var problems Problems
	if !errors.As(err, &problems) || len(problems) != 2 {
		t.Fatal(err)
	}
	compare := func(problem Problem, fields []Field) {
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

// limitsOf makes n conditions of an endpoint.
func limitsOf(endpoint string, n int) (list []quota.Limit) {
	for i := range n {
		list = append(list, quota.Limit{Endpoint: endpoint, Max: 1, ResetSeconds: uint32(i + 1)})
	}
	return list
}

// TestRequestLimits: no deploy, of a product or of an API, and no roll back makes a call count on
// more than 64 conditions. Other endpoints and other APIs do not matter.
func TestRequestLimits(t *testing.T) {
	s := NewState()
	deploy := func(c Command, want string) {
		t.Helper()
		_, err := s.Apply(c, 1)
		var rejected *LimitsError
		got := ""
		if errors.As(err, &rejected) {
			got = fmt.Sprintf("%s %d, %s %d", rejected.API, rejected.APILimits, rejected.Product, rejected.ProductLimits)
		} else if err != nil {
			t.Fatal(err)
		}
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	put := func(key string, offer *Offer, lists ...[]quota.Limit) Command {
		return Put(Draft{Key: key, Document: []byte("{}"), Offer: offer, Limits: slices.Concat(lists...)}, true)
	}
	full := [][]quota.Limit{limitsOf("", 20), limitsOf("GET /a", 32), limitsOf("GET /b", 32)}
	deploy(put("shop", nil, full...), "")
	deploy(put("other", nil, limitsOf("", 32), limitsOf("GET /a", 32)), "")
	deploy(put("partners", &Offer{APIs: []string{"sh*"}}, limitsOf("", 13)), "shop 52, partners 13")
	deploy(put("partners", &Offer{APIs: []string{"sh*"}}, limitsOf("", 12)), "")
	deploy(put("shop", nil, append(full, limitsOf("GET /c", 32))...), "")
	deploy(put("shop", nil, limitsOf("", 21), full[1]), "shop 53, partners 12")
	deploy(put("shoes", nil, limitsOf("", 32), limitsOf("GET /x", 21)), "shoes 53, partners 12")
	deploy(put("partners", &Offer{APIs: []string{"other"}}), "")
	deploy(put("shop", nil, limitsOf("", 21), full[1]), "")
	deploy(RollBack("partners", 1), "shop 53, partners 12")
}
