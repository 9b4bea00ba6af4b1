package consumercsv

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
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

// TestAsSpreadsheetsSave: LibreOffice has saved one table in three ways: with semicolons, in UTF-16
// with tabs, and with quotation marks. A title stands above the header, and an empty row in between.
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
	if _, err = Read(string(raw), false); err == nil || !strings.HasPrefix(err.Error(), `D5: is "1.23456789012346E+018": the spreadsheet has turned it into a number.`) {
		t.Errorf("a key that has become a number: %v", err)
	}
}

// TestSpreadsheetItself: whoever takes the spreadsheet for the CSV file learns what to do.
func TestSpreadsheetItself(t *testing.T) {
	file := filepath.Join(t.TempDir(), "customers.xlsx")
	if err := os.WriteFile(file, []byte("PK\x03\x04\x14\x00\x06"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := node.ReadTextFile(file, 1<<20); err == nil || !strings.Contains(err.Error(), "save a spreadsheet as “CSV UTF-8”") {
		t.Error(err)
	}
}

// TestReadNamesCells: what is not certain is refused, with the cell as a spreadsheet names it.
func TestReadNamesCells(t *testing.T) {
	const key = "an-invented-key-17"
	for text, want := range map[string]string{
		"":                                     "has no header with the column id, such as id,name,plan,key; it is empty",
		"name,key\nkim," + key:                 `has no header with the column id, such as id,name,plan,key; the first row is "name,key"`,
		"id,name\n\n":                          "has no customers below the header in row 1",
		"id,key\nkim,short":                    "B2: the key has 5 characters, and others can guess it: must have at least 16; --weak accepts it",
		"id,key\nkim," + key + "\nlee," + key:  "B3: B2 has the same key",
		"id,key\nkim,****************1234":     "B2: is hidden in part: the other gateway shows the whole key in its database or its export",
		"id,key\nkim,1234567890123450000":      "B2: ends with zeros after 15 digits, as if a spreadsheet had replaced the others: if the key is right, give the column sha256",
		"id,sha256\nkim,12ab":                  "B2: must be the SHA-256 of the key: 64 hexadecimal digits",
		"id,plam\nkim,pro":                     `B1: the column "plam" is unknown: rename it to plan, or remove it`,
		"id,,plan\nkim,x,pro":                  `B1: has no name, and B2 is "x": name the column, or remove it`,
		"id,name\nkim,Kim, Lee":                `C2: is "Lee", beyond the last column of the header: does a cell before it have a comma, and no quotation marks?`,
		"id,name\n\"kim\",\"a\nb\"\nlee m,Lee": `A3: is "lee m"; an ID must be 1 to 254 of A-Z a-z 0-9 . _ ~ - @ + ! $ & ' * =`,
		"id,name\nkim,#NAME?":                  `B2: is "#NAME?", an error of the spreadsheet: correct the cell and save the file again`,
		"id,name\n,Kim":                        "A2: is \"\"; an ID must be 1 to 254 of A-Z a-z 0-9 . _ ~ - @ + ! $ & ' * =",
		"id,name\n17.0,Kim":                    `A2: is "17.0": a program has turned it into a fraction. Save the column as text`,
		"id,plan\nkim,pro\nkim,pro":            `A3: row 2 has the ID "kim", too`,
		"id,plan,key\nkim,pro,\nkim,," + key:   `A3: row 2 has the ID "kim", too, with another name, plan or label: only the keys may differ`,
		"id,ID\nkim,kim":                       `B1: the column "id" stands there twice`,
		"id,label:a b\nkim,x":                  "B1: a label has a name of 1 to 64 of a-z 0-9 -",
		"id,name\nkim,K\xfcller":               "is not UTF-8 in line 2: save it as “CSV UTF-8”",
		`[{"id":"kim"}]`:                       `has no header with the column id, such as id,name,plan,key; line 1: a cell has a quotation mark inside: write the cell as "a ""b"" c"`,
		"id,name,key\nkim,Kim, Ltd," + key:     `D2: is "an-invented-key-17", beyond the last column of the header: does a cell before it have a comma, and no quotation marks?`,
		"id,gateway key\nkim," + key:           `B1: the column "gateway key" is unknown: rename it to key, or remove it`,
		"id,key\nkim,'" + key + "'":            "B2: begins with an apostrophe, which another program may have added: remove it. If the key is right, give the column sha256",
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
	if err != nil || len(l.Notes) != 1 || l.Notes[0] != `B1: the column "Remarks" is not imported; as label:remarks it would be` {
		t.Errorf("%+v, %v", l, err)
	}
	if l, err = Read("id,key\nkim,1234567890123450000\nlee,1234567890123456789", false); err != nil {
		t.Errorf("long numbers, of which one ends with zeros: %v, %v", l, err)
	}
}

// TestReadAsMeant: files that look odd, and what they mean.
func TestReadAsMeant(t *testing.T) {
	const key = "5e83596334400305" // no number, although spreadsheets write 5E+18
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

// FuzzRead: no file ends the program, and each customer has an ID that the nodes accept.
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

// TestWriteIsRead: what is written is read as the same customers, and every cell that a spreadsheet
// would take for a formula, a number or a date has an apostrophe in front.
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
