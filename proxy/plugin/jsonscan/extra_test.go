package jsonscan

import (
	"bytes"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// TestExtra: the event with the usage is taken out, and all other bytes go on as they came,
// however the stream is cut.
func TestExtra(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		end := rapid.SampledFrom([]string{"\n", "\r\n", "\r"}).Draw(t, "end of line")
		body, want := "", ""
		for range rapid.IntRange(0, 5).Draw(t, "events") {
			event := rapid.SampledFrom([]string{
				`data: {"choices":[{"delta":{"content":"a"}}],"usage":null}`, `data: {"choices":[],"usage":null}`, `data: {"choices":[]}`,
				`data: {"usage":{"a":1},"x":[]}`, ": []", "event: x\ndata: [DONE]", "data: []", "data: {", `data: {"choices":[{}],"usage":{"a":[]}}`, "",
			}).Draw(t, "event")
			event = strings.ReplaceAll(event, "\n", end) + end + end
			body += event
			want += event
			if rapid.Bool().Draw(t, "extra") {
				extra := rapid.SampledFrom([]string{`data: {"choices":[],"usage":{"a":1}}`, "id: 1\ndata: {\"choices\":[],\ndata:\"usage\":{}}"}).Draw(t, "usage")
				body += strings.ReplaceAll(extra, "\n", end) + end + end
			}
		}
		rest := rapid.SampledFrom([]string{"", "data: x", `data: {"choices":[],"usage":{"a":1}}`}).Draw(t, "rest")
		body, want = body+rest, want+rest
		var x Extra
		var got []byte
		for left := []byte(body); len(left) > 0; {
			n := rapid.IntRange(1, min(len(left), 40)).Draw(t, "piece")
			got = append(got, x.Pass(left[:n])...)
			left = left[n:]
		}
		got = append(got, x.Rest()...)
		if end == "\r\n" { // an LF that comes behind its CR can be left over: it is an empty line
			got, want = bytes.ReplaceAll(got, []byte("\n"), nil), strings.ReplaceAll(want, "\n", "")
		}
		if string(got) != want {
			t.Fatalf("%q\n became %q\n not %q", body, got, want)
		}
	})
}

// TestLongEvents: an event that is too long to be held passes as it comes, and the next one is
// looked at again.
func TestLongEvents(t *testing.T) {
	t.Parallel()
	var x Extra
	long := "data: {\"choices\":[],\"usage\":{\"a\":\"" + strings.Repeat("x", 2*MaxEvent)
	on, most := 0, 0
	for i := 0; i < len(long); i += 1000 {
		p := long[i:min(i+1000, len(long))]
		on += len(x.Pass([]byte(p)))
		most = max(most, i+len(p)-on)
	}
	if on != len(long) || most > MaxEvent {
		t.Errorf("%d of %d bytes went on, and up to %d were held", on, len(long), most)
	}
	if got := string(x.Pass([]byte("\"}}\n\ndata: {\"choices\":[],\"usage\":{}}\n\ndata: 1\n\n"))); got != "\"}}\n\ndata: 1\n\n" {
		t.Errorf("then %q went on", got)
	}
}

// TestAskForUsage: a request that streams asks for the usage, unless it says whether it wants it.
func TestAskForUsage(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]string{
		`{"stream":true}`: `{"stream_options":{"include_usage":true},"stream":true}`,
		` {"a":[{"stream":false}], "stream" : true}`:               ` {"stream_options":{"include_usage":true},"a":[{"stream":false}], "stream" : true}`,
		`{"stream_options": null ,"stream":true}`:                  `{"stream_options": {"include_usage":true} ,"stream":true}`,
		`{"stream":true,"stream_options":{"a": [1]}}`:              `{"stream":true,"stream_options":{"a":[1],"include_usage":true}}`,
		`{"stream":true,"stream_options":{"include_usage":null}}`:  `{"stream":true,"stream_options":{"include_usage":true}}`,
		`{"stream":true,"stream_options":{"include_usage":false}}`: "", `{"stream":true,"stream_options":{"include_usage":true}}`: "",
		`{"stream":true,"stream_options":7}`: "", `{"stream":false}`: "", `{}`: "", `[]`: "", ``: "", `{"stream":true`: "", `{"stream":"true"}`: "",
	} {
		if got := string(bytes.Join(AskForUsage([]byte(body)), nil)); got != want {
			t.Errorf("%s became %s, want %s", body, got, want)
		}
	}
}

// FuzzExtra: nothing that a backend sends breaks the filter, which adds no byte.
func FuzzExtra(f *testing.F) {
	f.Add([]byte("data: {\"choices\":[],\"usage\":{}}\r\n\r\ndata: 1\n\n"), 31)
	f.Fuzz(func(t *testing.T, body []byte, at int) {
		at = min(max(at, 0), len(body))
		var x Extra
		got := bytes.Clone(x.Pass(body[:at]))
		got = append(append(got, x.Pass(body[at:])...), x.Rest()...)
		if len(got) > len(body) || !bytes.Contains(body, emptyList) && !bytes.Equal(got, body) {
			t.Errorf("%q at %d: %q", body, at, got)
		}
		AskForUsage(body)
	})
}
