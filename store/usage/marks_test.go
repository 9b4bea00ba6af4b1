package usage

import (
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

// A record that lost its mark in the files would be invoiced although it was prepaid.
func TestFilesKeepThePayer(t *testing.T) {
	balance, allowance := monthly, monthly
	balance.Name.Prepaid, allowance.Allowance = true, true
	f := open(t, t.TempDir())
	f.Add(batch(1, used(balance, "a", january, 1), used(allowance, "a", january, 2), used(monthly, "a", january, 3)))
	var got []quota.Source
	err := f.Records(Query{}, people(nil), func(r *Record) error {
		got = append(got, r.Source)
		return nil
	})
	if want := []quota.Source{balance, allowance, monthly}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}
