package consumercsv

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/node/admin/api"
)

const key1, key2 = "an-invented-key-01", "an-invented-key-002"

func quoteCell(cell string) string { return `"` + strings.ReplaceAll(cell, `"`, `""`) + `"` }

func TestKeyLists(t *testing.T) {
	both := []string{key1, key2}
	const guid = "{3F2504E0-4F89-11D3-9A0C-0305E82C3301}"
	for form, want := range map[string][]string{
		"A,B": both, "A, B,": both, "A;B": both, "A|B": both, "A | B": both, "A B": both, "A\nB": both, "A,A,B": both,
		`["A","B"]`: both, "['A', 'B']": both, "[A, B]": both, "{A,B}": both, `{"A","B"}`: both, "('A','B')": both, "ARRAY['A','B']": both,
		"{A}": {key1}, `["A"]`: {key1}, "{A,NULL}": {key1}, `["A,B"]`: {key1 + "," + key2}, "17|A": {"17|" + key1}, guid: {guid},
		"{}": nil, "[]": nil, "NULL": nil, `\N`: nil,
	} {
		cell := form
		if form != guid {
			cell = strings.NewReplacer("ARRAY", "ARRAY", "A", key1, "B", key2).Replace(form)
		}
		var sums []string
		for _, key := range want {
			sums = append(sums, SHA256(key))
		}
		if l, err := Read("id,key\nkim,"+quoteCell(cell), true); err != nil || !slices.Equal(l.Rows[0].SHA256, sums) {
			t.Errorf("%s: %+v, %v", form, l, err)
		}
	}
	for _, text := range []string{
		"id\tkeys\nkim\t[\"" + key1 + `", "` + key2 + `"]`,
		`id, key` + "\n" + `kim, "` + key1 + "," + key2 + `"`,
		"id,sha256\nkim,{" + SHA256(key1) + ";" + SHA256(key2) + "}",
	} {
		if l, err := Read(text, false); err != nil || len(l.Rows[0].SHA256) != 2 {
			t.Errorf("%q: %+v, %v", text, l, err)
		}
	}
}

func TestStatusColumns(t *testing.T) {
	for column, want := range map[string]string{
		"Suspended\ntrue": "true", "suspended\nFALSE": "false", "suspended\n": "false", "is_disabled\nt": "true", "Blocked?\nYes": "true",
		"Status\nrevoked": "true", "Account Status\nActive": "false", "status\n": "unchanged", "State\ninactive": "true", "State\nOhio": "unchanged",
		"enabled\n0": "true", "isActive\nWAHR": "false", "revoked_at\n2024-05-01 10:00:00": "true", "deleted_at\nNULL": "false",
		"active,suspended\nyes,yes": "true", "suspended,status\nno,revoked": "true", "expires,status\n2001-01-01,expired": "true",
	} {
		header, cells, _ := strings.Cut(column, "\n")
		l, err := Read("id,"+header+"\nkim,"+cells, false)
		if err != nil {
			t.Errorf("%q: %v", column, err)
			continue
		}
		got := "unchanged"
		if s := l.Rows[0].Suspended; s != nil {
			got = fmt.Sprint(*s)
		}
		if got != want {
			t.Errorf("%q: suspended is %s, want %s", column, got, want)
		}
	}
}

func TestHeaders(t *testing.T) {
	for _, c := range []struct{ header, flags, note string }{
		{"Customer ID,Token,x", "", `A1: the column "Customer ID" is read as id`},
		{"username,API Keys,x", "", `B1: the column "API Keys" is read as key`},
		{"consumerId,secret_key,x", "", `B1: the column "secret_key" is read as key`},
		{"id,key,username", "", `C1: the column "username" is not imported`},
		{"E-Mail,Schlüssel,id", "id=e-mail key=Schlüssel", `C1: the column "id" is not imported`},
		{"id,Primary key,Status", "ignore=Status", `B1: the column "Primary key" is read as key`},
	} {
		var columns []Column
		for flag := range strings.FieldsSeq(c.flags) {
			column, err := ParseColumn(flag)
			if err != nil {
				t.Fatal(err)
			}
			columns = append(columns, column)
		}
		l, err := Read(c.header+"\nkim,"+key1+",other", false, columns...)
		if err != nil || !reflect.DeepEqual(l.Rows, []api.ConsumerRow{{ID: "kim", SHA256: []string{SHA256(key1)}}}) || !strings.Contains(strings.Join(l.Notes, "\n"), c.note) {
			t.Errorf("%s: %+v, %v", c.header, l, err)
		}
	}
	if l, err := Read("id,a,b\nkim,"+key1+","+key2, false, Column{"key", "a"}, Column{"key", "b"}); err != nil || len(l.Rows[0].SHA256) != 2 {
		t.Errorf("two key columns: %+v, %v", l, err)
	}
	if _, err := Read("id\nkim", false, Column{"plan", "Tier"}); err == nil || !strings.Contains(err.Error(), `has no column "Tier"`) {
		t.Errorf("a missing column: %v", err)
	}
	for _, flag := range []string{"id", "id=", "email=Email", "label:a b=x"} {
		if _, err := ParseColumn(flag); err == nil {
			t.Errorf("--column %s is accepted", flag)
		}
	}
}

// Tables that could be read in more than one way, or that exceed a limit, are rejected with a short message.
func TestRejectedTables(t *testing.T) {
	labels := func(n int) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, ",label:l%d", i)
		}
		return b.String()
	}
	tables := map[string]string{
		"Customer ID,username\n1,kim":   "choose one with --column id=NAME",
		"id,token,secret\nkim,a,b":      "choose one with --column key=NAME",
		"id,status\nkim,pending":        `B2: the status "pending" is unknown`,
		"id,active\nkim,":               "B2: is \"\", which does not say whether",
		"id,suspendd\nkim,true":         "rename it to suspended",
		"id,expires_at\nkim,2001-01-01": "has passed",
		"id,key,status\nkim," + key1 + ",active\nkim," + key2 + ",revoked": "with another status",
		"id,key,name\nkim,{" + key1 + "," + key2 + "}":                     "B2: is not a readable list",
		"id,key\nkim," + quoteCell(`[{"key":"`+key1+`"}]`):                 "B2: is not a readable list",
		"id,key\nkim,Bearer " + key1:                                       "has a space",
		"id,key\nkim,\"123,456\"":                                          "turned it into a number",
		"id,name\nkim,\"Kim\nlee,Lee\nmax,Max\n":                           "line 2: a quotation mark is not closed",
		"id,name,plan\nkim,\"a\nb\",\"pro\nlee,Lee,\nmax,\"Max\",\n":       "line 3: a quotation mark is not closed",
		"id\n" + strings.Repeat("x", 5000):                                 `xx…"; an ID must be`,
		strings.Repeat("x", 5000):                                          `xx…"`,
		"id" + labels(api.MaxImportLabels+1) + "\nkim":                     "at most 1000 are allowed",
		"id" + labels(17) + "\nkim" + strings.Repeat(",x", 17):             "R2: a consumer has at most 16 labels",
		"id" + strings.Repeat(",x", maxColumns):                            "at most 16384",
	}
	if !testing.Short() {
		tables["id\n"+strings.Repeat("a\n", api.MaxImportConsumers+1)] = "at most 1000000"
	}
	for text, want := range tables {
		if _, err := Read(text, true); err == nil || !strings.Contains(err.Error(), want) || len(err.Error()) > 250 {
			t.Errorf("%s: got %.300v, want %q", quoted(text), err, want)
		}
	}
}

func TestDroppedLeadingZero(t *testing.T) {
	for keys, want := range map[string]string{
		"41234567 1234567 51234567 123456": "B3: this numeric key is shorter than the usual 8 characters (2 keys like this)",
		"41234567 01234567 51234567":       "",
		"41234567 abcdefg 51234567":        "",
		"1 22 333 4444":                    "",
	} {
		text := "id,key\n"
		for i, key := range strings.Fields(keys) {
			text += fmt.Sprintf("c%d,%s\n", i, key)
		}
		l, err := Read(text, true)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(l.Warnings, "\n"); !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", keys, got, want)
		}
	}
}

// An export has a column for every label name in use, which can be more than one consumer may have.
func TestExportWithManyLabels(t *testing.T) {
	var list []api.ConsumerRow
	for i := range 20 {
		list = append(list, api.ConsumerRow{ID: fmt.Sprint("c", i), Name: new(""), Plan: new(""), Labels: map[string]string{fmt.Sprint("l", i): "x"}})
	}
	var file bytes.Buffer
	if err := Write(&file, list, false); err != nil {
		t.Fatal(err)
	}
	if l, err := Read(file.String(), false); err != nil || !reflect.DeepEqual(l.Rows, list) || len(l.ClearLabels) != 20 {
		t.Errorf("%+v, %v", l, err)
	}
}

// The scanner reads every text that encoding/csv accepts in the same way.
func TestScannerAgainstEncodingCSV(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text := strings.Join(rapid.SliceOf(rapid.SampledFrom([]string{"a", " ", ",", ",", "\n", `"`, `""`, `"b,c"`})).Draw(t, "text"), "")
		r := csv.NewReader(strings.NewReader(text))
		r.FieldsPerRecord = -1
		records, err := r.ReadAll()
		if err != nil {
			return
		}
		var got, want [][]string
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
		err = scanner{text: text, separator: ','}.each(func(r row) error {
			got = append(got, slices.Clone(r.cells))
			return nil
		})
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %q, %v; want %q", got, err, want)
		}
	})
}
