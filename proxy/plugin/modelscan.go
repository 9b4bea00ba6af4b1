package plugin

import (
	"bytes"
	"io"
	"sync/atomic"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/jsonscan"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// modelWeight returns the weight of the model in a request body that r has read to the end. It is the highest weight
// if the backend might see a different model from r. A long body must name its model, whereas a short one may omit it.
func (u *usageCost) modelWeight(r *jsonscan.Reader, long bool) jsonscan.Weight {
	name := r.Text()
	if r.Ambiguous() || r.Foreign() || long && len(name) == 0 {
		return jsonscan.Weight(u.from.TopWeight())
	}
	return jsonscan.Weight(u.from.ModelWeight(string(name)))
}

// declaresOtherFormat reports whether the Content-Type tells the backend to read the body as something other than
// UTF-8 JSON, even if it looks like JSON. The type of URL-encoded forms is exempt, because curl -d sends it by default.
func declaresOtherFormat(fields header.List) bool {
	if _, has := fields.First(header.ContentType); !has {
		return false
	}
	value, once := fields.Only(contentTypeName)
	if kind, _, _ := bytes.Cut(fields.MediaType(), []byte("/")); !once || bytes.EqualFold(kind, []byte("multipart")) {
		return true
	}
	for parameter := range bytes.SplitSeq(value, []byte(";")) {
		name, charset, _ := bytes.Cut(parameter, []byte("="))
		if bytes.EqualFold(header.Trim(name), []byte("charset")) && !readsLikeUTF8(bytes.Trim(charset, " \t\"")) {
			return true
		}
	}
	return false
}

var contentTypeName = []byte("Content-Type")

// readsLikeUTF8 reports whether a JSON text has the same structure and ASCII strings in a charset as in UTF-8.
func readsLikeUTF8(charset []byte) bool {
	for _, known := range [...]string{"utf-8", "utf8", "us-ascii", "iso-8859-1"} {
		if bytes.EqualFold(charset, []byte(known)) {
			return true
		}
	}
	return false
}

// modelScan looks for the model in a request body that is too long to be held, while the body is forwarded.
type modelScan struct {
	upstream.Source
	cost   *usageCost
	reader jsonscan.Reader
	// left is the number of bytes still to come, and negative if the length is unknown.
	left int64
	// weight is 0 until the whole body has been scanned. The response may be read at the same time.
	weight atomic.Int64
}

// scanModel inserts a modelScan between the client's body and the backend.
func (u *usageCost) scanModel(req *upstream.Request) *modelScan {
	s := &modelScan{Source: req.Coming, cost: u, left: req.Length}
	s.reader.Start(u.request, false)
	req.Coming = s
	return s
}

// Next implements upstream.Source. It sets the weight before the last bytes are sent, and thus before the backend can
// respond to the complete request.
func (s *modelScan) Next() ([]byte, error) {
	p, err := s.Source.Next()
	s.reader.Write(p)
	s.left -= int64(len(p))
	if err == io.EOF || err == nil && s.left == 0 {
		s.weight.Store(int64(factorOf(s.cost.modelWeight(&s.reader, true))))
	}
	return p, err
}

// weightOr returns the weight of the model, or otherwise if s is nil or has not seen the whole body.
func (s *modelScan) weightOr(otherwise jsonscan.Weight) jsonscan.Weight {
	if s == nil || s.weight.Load() == 0 {
		return otherwise
	}
	return jsonscan.Weight(s.weight.Load())
}
