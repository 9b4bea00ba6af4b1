package catalog

import (
	"bytes"
	"os"
	"reflect"
	"testing"

	"github.com/tollgate/tollgate/store/config/toast"
)

// TestDraftOfDocument follows a document into the catalogue and out again.
func TestDraftOfDocument(t *testing.T) {
	golden, err := os.ReadFile("../config/toast/testdata/everything.txt")
	if err != nil {
		t.Fatal(err)
	}
	input, _, _ := bytes.Cut(golden[bytes.Index(golden, []byte("\n{")):], []byte("\n-- "))
	doc, err := toast.Parse(input, toast.ParseOptions{})
	if err != nil {
		t.Fatal(err)
	}
	s := NewState()
	r, err := s.Apply(Put(doc.Draft(), true), 0)
	if err != nil || r.Key != "Key.~-_1" || len(r.Limits) != 3 || r.Limits[2].Endpoint != "PUT /b/{id}" {
		t.Fatalf("%+v, %v", r, err)
	}
	e, _ := s.Entry("Key.~-_1")
	if e.Name != "모든 것" || e.Endpoints != 8 {
		t.Errorf("%+v", e)
	}
	stored, err := e.Deployed.JSON()
	if err != nil {
		t.Fatal(err)
	}
	again, err := toast.Parse(stored, toast.ParseOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(again.Domain, doc.Domain) {
		t.Error("the deployed document is another domain")
	}
}
