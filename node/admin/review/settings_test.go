package review

import (
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// TestLostHost checks the warnings about a fixed Host and server name, without which requests reach another virtual host.
func TestLostHost(t *testing.T) {
	const (
		plain  = `"backend": "https://10.0.0.5"`
		fixed  = `"backend": {"url": "https://10.0.0.5", "host": "shop.internal"}`
		named  = `"backend": {"url": "https://10.0.0.5", "serverName": "shop.internal"}`
		header = plain + `, "requestHeaders": {"Host": "shop.internal"}`
		toast  = ""
		noHost = "revision 1 has backend.host, but this document does not"
		noName = "revision 1 has backend.serverName, but this document does not"
	)
	parse := func(settings string) *reader.Document {
		if settings == toast {
			return mustParse(t, shop, reader.Options{})
		}
		return mustParse(t, `{"apis": {"shop": {`+settings+`}}}`, reader.Options{})
	}
	for _, c := range []struct {
		name, before, after string
		want                []string
	}{
		{"host", fixed, plain, []string{noHost}},
		{"server name", named, plain, []string{noName}},
		{"host as a header", header, plain, []string{noHost}},
		{"host moved to a header", fixed, header, nil},
		{"host added", plain, fixed, nil},
		{"replaced by a TOAST document", fixed, toast, []string{noHost}},
	} {
		var got []string
		for _, w := range lostSettings(parse(c.after), []parsedRevision{{1, parse(c.before)}}) {
			got = append(got, w.Message)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

const shop = `{"swagger":"2.0","info":{"title":"Shop"},"basePath":"/shop","schemes":["http"],"paths":{"/x":{"get":{}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:8080"}}}}`

func mustParse(t *testing.T, raw string, opts reader.Options) *reader.Document {
	t.Helper()
	doc, err := formats.Parse([]byte(raw), opts)
	if err != nil {
		t.Fatal(err)
	}
	return doc
}
