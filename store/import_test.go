package store

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

func numberedKey(n int) [sha256.Size]byte { return sha256.Sum256(fmt.Append(nil, n)) }

// importTwins applies the same commands to a replica that stages imports, and to one that doesn't.
type importTwins struct {
	*testing.T
	*rand.Rand
	staged, plain state
	keys          int
}

const twinConsumers = 12

func (w *importTwins) do(c Command) {
	index := w.plain.applied + 1
	c.Level, c.Term, c.Time = Level9, 1, int64(index)*1000
	if w.plain.pieces != nil {
		w.plain.pieces.staged = nil
	}

	var outcomes [2][]any
	for i, s := range []*state{&w.staged, &w.plain} {
		cmd, err := decode(c.Append(nil))
		if err != nil {
			w.Fatal(err)
		}
		res := s.apply(index, 1, &cmd)
		sum := sha256.New()
		_, _ = s.snapshot().WriteTo(sum)
		outcomes[i] = []any{res, sum.Sum(nil), slices.Concat(s.former, s.reimported)}
		s.former, s.reimported = nil, nil

		for n := range w.keys + 1 {
			byKey, _ := s.catalog.Callers().ByKey("api", numberedKey(n))
			byClaim, _ := s.catalog.Callers().ByClaim("api", "https://id", "sub", fmt.Sprintf("c%02d", n))
			outcomes[i] = append(outcomes[i], byKey, byClaim)
		}
	}
	if !reflect.DeepEqual(outcomes[0], outcomes[1]) {
		w.Fatalf("the replicas differ after %+v:\n%+v\n%+v", c, outcomes[0], outcomes[1])
	}
}

func (w *importTwins) change(c catalog.Command) { w.do(Command{Kind: KindCatalog, Catalog: &c}) }

func (w *importTwins) owner() string { return []string{"api", "product"}[w.IntN(2)] }

func (w *importTwins) deploy() {
	offer := &config.Offer{APIs: []string{"api"}, Issuer: "https://id", Claim: "sub"}
	w.change(catalog.Put(config.Draft{Key: "api", Document: []byte("{}")}, true))
	w.change(catalog.Put(config.Draft{Key: "product", Document: []byte("{}"), Offer: offer}, true))
}

// key returns a recent key once in so many calls, and otherwise a new one.
func (w *importTwins) key(odds int) [sha256.Size]byte {
	if w.IntN(odds) == 0 {
		return numberedKey(max(w.keys-w.IntN(5), 0))
	}
	w.keys++
	return numberedKey(w.keys)
}

func (w *importTwins) interfere() {
	c := catalog.ConsumerCommand{Owner: w.owner(), ID: fmt.Sprintf("c%02d", w.IntN(twinConsumers))}
	switch n := w.IntN(20); {
	case n == 0:
		w.change(catalog.Delete(c.Owner))
		w.deploy()
		return
	case n < 4:
		w.change(catalog.Move("api", "product"))
		return
	case n < 7:
		c.Op = catalog.DeleteConsumer
	case n < 13:
		c.Op, c.Name, c.Claim = catalog.PutConsumer, fmt.Sprint(n), c.ID
	default:
		c.Op, c.Digest = catalog.AddKey, w.key(3)
		c.Prefix = catalog.DigestPrefix(c.Digest)
	}
	w.do(Command{Kind: KindConsumer, Consumer: c})
}

// importInPieces reports whether the import was still staged before its last piece.
func (w *importTwins) importInPieces() (wasStaged bool) {
	var list []catalog.ConsumerImport
	for i := w.IntN(3); i < twinConsumers; i += 1 + w.IntN(2) {
		in := catalog.ConsumerImport{ID: fmt.Sprintf("c%02d", i), Plan: fmt.Sprint(w.IntN(2)), Keep: catalog.KeepName}
		in.Keys = append(in.Keys, w.key(40))
		in.Suspension = catalog.Suspension(w.IntN(3))
		list = append(list, in)
	}
	change := catalog.ImportConsumers(w.owner(), list)
	change.By = catalog.Origin{Name: "kim"}
	encoded := change.Append(nil)

	piece := Piece{Total: uint64(len(encoded))}
	for piece.Bytes = range slices.Chunk(encoded, 70) {
		wasStaged = w.staged.pieces != nil && w.staged.pieces.staged != nil
		w.do(Command{Kind: KindPiece, Piece: piece})
		if piece.FirstIndex == 0 {
			piece.FirstIndex = w.plain.applied
		}
		w.interfere()
		w.interfere()
	}
	return wasStaged
}

func TestStagedImportMatchesPlainImport(t *testing.T) {
	t.Parallel()
	const seeds, imports = 100, 4
	staged := 0
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := &importTwins{T: t, Rand: rand.New(rand.NewPCG(seed, 0)), staged: newState(), plain: newState()}
			w.deploy()
			for range imports {
				if w.importInPieces() {
					staged++
				}
			}
		})
	}
	if staged < seeds*imports/2 {
		t.Errorf("only %d of %d imports were staged", staged, seeds*imports)
	}
}
