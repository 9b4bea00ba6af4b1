package consumercsv

import (
	"maps"
	"strings"
	"testing"
)

func TestExpiryFormats(t *testing.T) {
	for want, cells := range map[string][]string{
		"2030-06-30T00:00:00Z": {"2030-06-30", "'2030-06-30", "2030/6/30", "20300630", "2030. 6. 30.", "2030년 6월 30일", "2030年6月30日", "6/30/2030", "6/30/30", "30/06/2030",
			"30.06.2030", "30-Jun-30", "30 June 2030", "Jun 30, 2030", "Sunday, June 30, 2030", "47664", "1909008000", "1909008000000", "6/30/2030 12:00 AM"},
		"2030-06-30T18:00:00Z": {"2030-06-30T18:00:00Z", "2030-06-30T18:00:00.123Z", "2030-06-30 18:00", "2030-06-30 20:00:00+02", "2030-06-30T12:30:00-05:30", "2030-06-30 18:00:00 UTC",
			"2030-06-30 18:00:00 +0000 UTC", "6/30/2030 6:00:00 PM", "Sun, 30 Jun 2030 18:00:00 GMT", "47664.75"},
		"2030-04-03T00:00:00Z": {"03.04.2030"},
		"2030-05-05T00:00:00Z": {"5/5/2030"},
		"90d":                  {"90d"},
		"":                     {"", "NULL"},
		"never":                {"never", "infinity", "0000-00-00 00:00:00", "9999-12-31"},
	} {
		for _, cell := range cells {
			if list, err := Read("id,expires\nkim,"+quoteCell(cell), false); err != nil || list.Rows[0].Expires != want {
				t.Errorf("%q: got %+v, %v, want %q", cell, list, err, want)
			}
		}
	}
	for _, cell := range []string{"soon", "2030", "90", "2030-02-30", "2030-06-30 25:00", "2030-06-30 18:00 PST", "3/4/2030", "13/13/2030", "1.909E+09", "#####"} {
		if _, err := Read("id,expires\nkim,"+quoteCell(cell), false); err == nil || !strings.HasPrefix(err.Error(), "B2: ") {
			t.Errorf("%q: got %v, want an error in B2", cell, err)
		}
	}
}

// TestDateOrder checks that the other rows decide what 3/4/2030 means.
func TestDateOrder(t *testing.T) {
	for others, want := range map[string]string{"lee,6/30/2030": "2030-03-04T00:00:00Z", "lee,30/6/2030": "2030-04-03T00:00:00Z", "lee,6/30/2030\nann,30/6/2030": ""} {
		list, err := Read("id,expires\nkim,3/4/2030\n"+others, false)
		if (err != nil) != (want == "") || err == nil && list.Rows[0].Expires != want {
			t.Errorf("%q: got %+v, %v, want %q", others, list, err, want)
		}
	}
}

func TestExpiryPerKey(t *testing.T) {
	const never = "a-key-that-never-expires"
	list, err := Read("id,key,Valid until\nkim,"+key1+",2001-01-01\nkim,"+never+",\nkim,"+key2+",2030-06-30", false)
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{SHA256(key1): "2001-01-01T00:00:00Z", SHA256(key2): "2030-06-30T00:00:00Z"}
	if row := list.Rows[0]; row.Expires != "" || !maps.Equal(row.ExpiresByKey, want) || !strings.Contains(strings.Join(list.Warnings, ""), "C2: this expiry has passed") {
		t.Errorf("got %+v", list)
	}
	var file strings.Builder
	if err := Write(&file, list.Rows, true); err != nil {
		t.Fatal(err)
	}
	if again, err := Read(file.String(), false); err != nil || !maps.Equal(again.Rows[0].ExpiresByKey, want) {
		t.Errorf("%s is read as %+v, %v", &file, again, err)
	}
	if list, err = Read("id,Subscription expires\nkim,2030-06-30", false); err != nil || list.Rows[0].Expires != "" || len(list.Warnings) != 1 {
		t.Errorf("a guessed column without keys: got %+v, %v", list, err)
	}
}
