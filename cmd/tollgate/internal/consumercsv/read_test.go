package consumercsv

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	_ "github.com/tollgate/tollgate/store/testutil/seeded"
)

func shown(t *testing.T, l *List) string {
	t.Helper()
	b, err := json.Marshal(l.Rows)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

const header = "id,name,plan,key,label:region\n"

// TestAsSpreadsheetsSave reads one table that LibreOffice saved in three ways: with semicolons, as UTF-16 with
// tabs, and with quotes. The table has a title and an empty row above its header.
func TestAsSpreadsheetsSave(t *testing.T) {
	want, err := Read(header+"acme-web,\"Acme, web shop\",team,kept-key-of-acme-web,eu\nkim@globex.example,Kim Müller,,1234567890123456789,us\n007,\"He said \"\"no\"\"; twice\",team,0123456789abcdef0123,\n", false)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"semicolons.csv", "utf16.csv", "quoted.csv"} {
		raw, err := node.ReadTextFile("testdata/"+file, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		got, err := Read(string(raw), false)
		if err != nil || shown(t, got) != shown(t, want) {
			t.Errorf("%s: %v\n got %s\nwant %s", file, err, shown(t, got), shown(t, want))
		}
		if cell := got.Cell("$.consumers[2].sha256[0]"); cell != "D7" {
			t.Errorf("%s: the key of the last customer is in %s", file, cell)
		}
	}
	raw, err := os.ReadFile("testdata/numbers.csv")
	if err != nil {
		t.Fatal(err)
	}
	if _, err = Read(string(raw), false); err == nil || !strings.HasPrefix(err.Error(), `D5: is "1.23456789012346E+018": the spreadsheet converted it to a number.`) {
		t.Errorf("a key that has become a number: %v", err)
	}
}

// TestSpreadsheetItself checks the advice given for a spreadsheet file instead of CSV.
func TestSpreadsheetItself(t *testing.T) {
	file := filepath.Join(t.TempDir(), "customers.xlsx")
	if err := os.WriteFile(file, []byte("PK\x03\x04\x14\x00\x06"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := node.ReadTextFile(file, 1<<20); err == nil || !strings.Contains(err.Error(), "save spreadsheets as “CSV UTF-8”") {
		t.Error(err)
	}
}

// TestReadNamesCells checks that ambiguous input is rejected with the cell's A1 name.
func TestReadNamesCells(t *testing.T) {
	const key = "an-invented-key-17"
	for text, want := range map[string]string{
		"":                                     "has no header with the column id, such as id,name,plan,key; it is empty",
		"name,key\nkim," + key:                 `has no header with the column id, such as id,name,plan,key; the first row is "name,key"`,
		"id,name\n\n":                          "has no customers below the header in row 1",
		"id,key\nkim,short":                    "B2: the key has only 5 characters, so it may be guessable; use at least 16, or add --weak to accept it",
		"id,key\nkim," + key + "\nlee," + key:  "B3: B2 has the same key",
		"id,key\nkim,****************1234":     "B2: is partly masked; get the full key from the other gateway's database or export",
		"id,key\nkim,1234567890123450000":      "B2: ends with zeros after 15 digits, which suggests that a spreadsheet rounded it; if the key is correct, put its hash in a sha256 column instead",
		"id,sha256\nkim,12ab":                  "B2: must be the key's SHA-256 hash, as 64 hexadecimal digits",
		"id,plam\nkim,pro":                     `B1: the column "plam" is unknown: rename it to plan, or remove it`,
		"id,,plan\nkim,x,pro":                  `B1: has no name, and B2 is "x": name the column, or remove it`,
		"id,name\nkim,Kim, Lee":                `C2: is "Lee", beyond the header's last column; check the preceding cells for an unquoted comma`,
		"id,name\n\"kim\",\"a\nb\"\nlee m,Lee": `A3: is "lee m"; an ID must be 1 to 254 characters from A-Z a-z 0-9 . _ ~ - @ + ! $ & ' * =`,
		"id,name\nkim,#NAME?":                  `B2: is "#NAME?", which is a spreadsheet error: correct the cell and save the file again`,
		"id,name\n,Kim":                        "A2: is \"\"; an ID must be 1 to 254 characters from A-Z a-z 0-9 . _ ~ - @ + ! $ & ' * =",
		"id,name\n17.0,Kim":                    `A2: is "17.0": a program converted it to a decimal number. Save the column as text`,
		"id,plan\nkim,pro\nkim,pro":            `A3: row 2 also has the ID "kim"`,
		"id,plan,key\nkim,pro,\nkim,," + key:   `A3: row 2 also has the ID "kim", but with a different name, plan or label: only the keys may differ`,
		"id,ID\nkim,kim":                       `B1: the column "id" appears twice`,
		"id,label:a b\nkim,x":                  "B1: a label name must be 1 to 64 characters from a-z 0-9 -",
		"id,name\nkim,K\xfcller":               "is not valid UTF-8 on line 2: save it as “CSV UTF-8”",
		`[{"id":"kim"}]`:                       `has no header with the column id, such as id,name,plan,key; line 1: a cell has a quotation mark inside: write the cell as "a ""b"" c"`,
		"id,name,key\nkim,Kim, Ltd," + key:     `D2: is "an-invented-key-17", beyond the header's last column; check the preceding cells for an unquoted comma`,
		"id,gateway key\nkim," + key:           `B1: the column "gateway key" is unknown: rename it to key, or remove it`,
		"id,key\nkim,'" + key + "'":            "B2: begins with an apostrophe, which another program may have added: remove it. If the key is correct, put its hash in a sha256 column instead",
		"id;key\nkim;123.456.789.012.346.000":  `B2: is "123.456.789.012.346.000": ` + hintText,
		"id,name\nkim,\"Kim":                   "line 2: a quotation mark is not closed, or text follows the closing one",
	} {
		if l, err := Read(text, false); err == nil || err.Error() != want {
			t.Errorf("%q\n got %v %v\nwant %s", text, l, err, want)
		}
	}
	if _, err := Read("id,Key account manager\nkim,Lee", false); err != nil {
		t.Errorf("a column that has no keys: %v", err)
	}
	l, err := Read("ID ; Remarks\rkim;new", false)
	if err != nil || len(l.Notes) != 1 || l.Notes[0] != `B1: the column "Remarks" is not imported; to import it, rename it to label:remarks` {
		t.Errorf("%+v, %v", l, err)
	}
	if l, err = Read("id,key\nkim,1234567890123450000\nlee,1234567890123456789", false); err != nil {
		t.Errorf("long numbers, of which one ends with zeros: %v, %v", l, err)
	}
}

// TestReadAsMeant checks how unusual files are interpreted.
func TestReadAsMeant(t *testing.T) {
	const key = "5e83596334400305" // not a number, despite resembling 5E+18
	want, err := Read("id,key\nkim,"+key+"\nlee,", false)
	if err != nil {
		t.Fatal(err)
	}
	if len(want.Notes) != 1 || want.Notes[0] != `1 customer without a key in the file; the first is "lee" in row 3` {
		t.Errorf("notes: %q", want.Notes)
	}
	for name, text := range map[string]string{
		"another name for the column": "ID,API Key\nkim," + key + "\nlee,",
		"two files in one":            "id,key\nkim," + key + "\nid,key\nlee,",
		"formulas that keep texts":    "id,key\n\"=\"\"kim\"\"\",\"=\"\"" + key + "\"\"\"\nlee,",
	} {
		if got, err := Read(text, false); err != nil || shown(t, got) != shown(t, want) {
			t.Errorf("%s: %v, %+v", name, err, got)
		}
	}
}

// FuzzRead checks that Read never panics and only returns valid consumer IDs.
func FuzzRead(f *testing.F) {
	f.Add("Customers;;\n\nID;API Key;Label: region\nkim;5e83596334400305;eu\n")
	f.Add("id,sha256\r'007,\"=\"\"x\"\"\"")
	f.Fuzz(func(t *testing.T, text string) {
		l, err := Read(text, true)
		if err != nil {
			return
		}
		for i, c := range l.Rows {
			if fault := catalog.ConsumerFault(c.ID); fault != "" {
				t.Errorf("customer %d has the ID %q, which %s", i, c.ID, fault)
			}
		}
	})
}

// TestWriteIsRead checks that consumers round-trip, and that cells resembling formulas, numbers or dates are
// escaped.
func TestWriteIsRead(t *testing.T) {
	value := rapid.OneOf(rapid.StringMatching(`[-=+@'0-9./e ,;"a-cäß#N\t\n]{0,6}`),
		rapid.SampledFrom([]string{"=SUM(A1)", "'=x", "''", "'tis", "1E5", "2024-01-31", "1/2", "mar1", "TRUE", "12 May 2024", "+49 171", "=a\nb", "#N/A", "#REF!", "Err:502", "a;=1+1;", "a;'=1", "a\r\nb", "' a'", "Mayer", "7 up"}))
	rapid.Check(t, func(t *rapid.T) {
		ids := rapid.SliceOfNDistinct(rapid.StringMatching(`[-=+@'a-c0-9]{1,4}`), 1, 5, rapid.ID).Draw(t, "ids")
		list := make([]api.ConsumerRow, len(ids))
		for i, id := range ids {
			name, plan := value.Draw(t, "name"), value.Draw(t, "plan")
			list[i] = api.ConsumerRow{ID: id, Name: &name, Plan: &plan, Labels: map[string]string{"a": strings.Join(strings.Fields(value.Draw(t, "label")), " ")}}
			list[i].Suspended = new(i%2 == 0)
			for k := range rapid.IntRange(0, 2).Draw(t, "keys") {
				list[i].SHA256 = append(list[i].SHA256, SHA256(id+string(rune('0'+k))))
			}
		}
		var file bytes.Buffer
		if err := Write(&file, list, true); err != nil {
			t.Fatal(err)
		}
		for _, cell := range strings.FieldsFunc(file.String(), func(r rune) bool { return strings.ContainsRune(";\t\r\n", r) }) {
			if strings.IndexAny(strings.TrimLeft(cell, `" `), "=+-@") == 0 {
				t.Fatalf("split at semicolons, %q is a formula", cell)
			}
		}
		got, err := Read(strings.TrimPrefix(file.String(), "\ufeff"), false)
		if err != nil {
			t.Fatalf("%v\n%s", err, file.String())
		}
		a, _ := json.Marshal(list)
		if b, _ := json.Marshal(got.Rows); !bytes.Equal(a, b) {
			t.Fatalf("written %s\n   read %s\n%s", a, b, file.String())
		}
	})
	for text, want := range map[string]string{
		"=SUM(A1)": "'=SUM(A1)", "-1": "'-1", "@home": "'@home", "007": "'007", "1E5": "'1E5", "2024-01-31": "'2024-01-31", "MAR1": "'MAR1",
		"true": "'true", "3 Jun": "'3 Jun", "Kim": "Kim", "acme-1": "acme-1", "7up": "7up", "Mayer": "Mayer", "": "",
	} {
		if got := protect(text); got != want {
			t.Errorf("%q is written as %q, want %q", text, got, want)
		}
	}
}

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
		"Customer ID,username\n1,kim": "choose one with --column id=NAME",
		"id,token,secret\nkim,a,b":    "choose one with --column key=NAME",
		"id,suspendd\nkim,true":       "rename it to suspended",
		"id,key,status\nkim," + key1 + ",active\nkim," + key2 + ",revoked": "with a different status",
		"id,key,name\nkim,{" + key1 + "," + key2 + "}":                     "B2: is not a readable list",
		"id,key\nkim," + quoteCell(`[{"key":"`+key1+`"}]`):                 "B2: is not a readable list",
		"id,key\nkim,Bearer " + key1:                                       "contains a space",
		"id,key\nkim,\"123,456\"":                                          "converted it to a number",
		"id,name\nkim,\"Kim\nlee,Lee\nmax,Max\n":                           "line 2: a quotation mark is not closed",
		"id,name,plan\nkim,\"a\nb\",\"pro\nlee,Lee,\nmax,\"Max\",\n":       "line 3: a quotation mark is not closed",
		"id\n" + strings.Repeat("x", 5000):                                 `xx…"; an ID must be`,
		strings.Repeat("x", 5000):                                          `xx…"`,
		"id" + labels(api.MaxImportLabels+1) + "\nkim":                     "at most 1000 are allowed",
		"id" + labels(17) + "\nkim" + strings.Repeat(",x", 17):             "R2: a consumer can have at most 16 labels",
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

func TestStatusHeaderVariants(t *testing.T) {
	for _, table := range []string{"id,Suspended (Y/N)\nkim,Y", "id,disabled_flag\nkim,1", "id,Active (yes/no)\nkim,no"} {
		if l, err := Read(table, false); err != nil || l.Rows[0].Suspended == nil || !*l.Rows[0].Suspended {
			t.Errorf("%q does not suspend the consumer: %v", table, err)
		}
	}
	for _, table := range []string{"id,Billing Status\nkim,suspended", "id,Blocked by admin\nkim,true"} {
		if l, err := Read(table, false); err != nil || !strings.Contains(strings.Join(l.Warnings, "\n"), "suspends no consumer") {
			t.Errorf("%q gives no warning: %v", table, err)
		}
	}
}

func TestUnknownStatus(t *testing.T) {
	for table, want := range map[string]*bool{
		"id,Status\nkim,trial":                                      nil,
		"id,active\nkim,":                                           nil,
		"id,suspended\nkim,maybe":                                   nil,
		"id,Status,suspended\nkim,trial,false":                      nil,
		"id,Status,suspended\nkim,trial,true":                       new(true),
		"id,Status,key\nkim,trial," + key1 + "\nkim,active," + key2: nil,
	} {
		l, err := Read(table, false)
		if err != nil || !same(l.Rows[0].Suspended, want) || len(l.Warnings) != 1 || !strings.HasPrefix(l.Warnings[0], "B2: ") {
			t.Errorf("%q: got %+v, %v", table, l, err)
		}
	}
	if _, err := Read("id,Status\nkim,trial", false, Column{"status", "Status"}); !strings.Contains(fmt.Sprint(err), `B2: the status "trial" is unknown`) {
		t.Errorf("a chosen column: %v", err)
	}
}

func TestQuotedKeys(t *testing.T) {
	for cell, want := range map[string]string{
		`"` + key1 + `"`: key1, `""` + key1 + `""`: key1, `" ` + key1 + ` "`: key1, `"` + key1 + "," + key2 + `"`: key1,
		`["\"` + key1 + `\""]`: `"` + key1 + `"`, key1 + `"`: key1 + `"`,
	} {
		l, err := Read("id,key\nkim,"+quoteCell(cell), false)
		if err != nil || l.Rows[0].SHA256[0] != SHA256(want) || !strings.Contains(strings.Join(l.Warnings, ""), "quotation mark") {
			t.Errorf("%s: got %+v, %v", cell, l, err)
		}
	}
}
