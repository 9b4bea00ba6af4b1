package consumercsv

import (
	"encoding/csv"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// FuzzScanner checks that the scanner ends on any text, and agrees with encoding/csv on text that it accepts.
func FuzzScanner(f *testing.F) {
	f.Add("id,key\nkim,\"a,\"\"b\"\"\n\",\n\n,c", byte(0))
	f.Add("id;key\nkim;[\"a\",\"b\"]\n\"open", byte(1))
	f.Fuzz(func(t *testing.T, text string, choice byte) {
		separator := ",;\t"[choice%3]
		var got, want [][]string
		scanErr := scanner{text: text, separator: separator}.each(func(r row) error {
			got = append(got, slices.Clone(r.cells))
			return nil
		})
		r := csv.NewReader(strings.NewReader(text))
		r.Comma, r.FieldsPerRecord = rune(separator), -1
		records, err := r.ReadAll()
		if err != nil || strings.Contains(text, "\r") || len(text) >= maxColumns { // encoding/csv drops carriage returns
			return
		}
		for _, cells := range records {
			for i := range cells {
				cells[i] = trim(cells[i])
			}
			for len(cells) > 0 && cells[len(cells)-1] == "" {
				cells = cells[:len(cells)-1]
			}
			if len(cells) > 0 {
				want = append(want, cells)
			}
		}
		if scanErr != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %q, %v; want %q", got, scanErr, want)
		}
	})
}
