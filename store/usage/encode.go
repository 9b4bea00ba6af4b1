package usage

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// A file consists of a magic string followed by frames. Below, u is a uvarint, z is a zigzag-encoded uvarint,
// and s is a length-prefixed string.
//
//	frame    length:4 bytes crc:4 bytes payload          little endian, CRC-32C of the payload
//	payload  1 index:u at:u sources:u { rule:u seed:16 bytes domain:s endpoint:s reset:u unit:u zone:s by:s flags:u(1 shadow, 2 meter, 4 prepaid, 8 allowance) }
//	           records:u { source:u flags:u(1 caller, 2 late, 4 lost) [ caller:16 bytes ] ends:z window:z units:z [ lost:z ] }
//	         2 from:u to:u               the entries after from, up to to, are covered
//	         3 index:u at:u former:u { domain:s id:s name:s plan:s labels:u { name:s value:s } }
//	         4 index:u at:u generation:u, then sources and records as in kind 1       since feature level 7
//	         5 index:u at:u keys:u { domain:s consumer:s counter:s prefix:s name:s }    since feature level 8
//
// A frame of kind 1 or 4 completes a log entry's batch, and any frames of kinds 3 and 5 precede it.
//
// A file defines each source once, and records refer to sources by their zero-based order of definition. ends
// and window are deltas from the previous record.
const (
	magic                 = "tollgate usage 1\n"
	kindBatch             = 1
	kindCovered           = 2
	kindFormer            = 3
	kindBatchOfGeneration = 4
	kindFormerKeys        = 5
	maxFrame              = 64 << 20
	frameHeaderBytes      = 8
)

// The flags of a source.
const (
	sourceShadow = 1 << iota
	sourceMeter
	sourcePrepaid
	sourceAllowance

	allSourceFlags = 1<<iota - 1
)

// The flags of a record.
const (
	recordHasCaller = 1 << iota
	recordLate
	recordHasLost

	allRecordFlags = 1<<iota - 1
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errDamaged means that a frame is corrupt or truncated.
var errDamaged = errors.New("damaged or truncated")

// encoder encodes frames, and remembers which sources the file has already defined.
type encoder struct{ sources map[quota.Source]uint64 }

func newEncoder() *encoder { return &encoder{sources: map[quota.Source]uint64{}} }

// frame appends a frame, calling the write function to append its payload.
func frame(b []byte, write func([]byte) []byte) []byte {
	at := len(b)
	b = write(append(b, make([]byte, frameHeaderBytes)...))
	payload := b[at+frameHeaderBytes:]
	binary.LittleEndian.PutUint32(b[at:], uint32(len(payload)))
	binary.LittleEndian.PutUint32(b[at+4:], crc32.Checksum(payload, castagnoli))
	return b
}

func appendCovered(b []byte, from, to uint64) []byte {
	return frame(b, func(b []byte) []byte { return wire.AppendUints(append(b, kindCovered), from, to) })
}

// batch appends the frames of a batch.
func (e *encoder) batch(b []byte, batch *Batch) []byte {
	for part := range slices.Chunk(batch.Former, formerPerFrame) {
		b = frame(b, func(b []byte) []byte {
			b = wire.AppendUints(append(b, kindFormer), batch.Index, uint64(batch.At), uint64(len(part)))
			for _, c := range part {
				for _, text := range [...]string{c.Owner, c.CounterName(c.Owner), c.Name, c.Plan} {
					b = wire.AppendString(b, text)
				}
				b = wire.AppendUints(b, uint64(len(c.Labels)))
				for _, l := range c.Labels {
					b = wire.AppendString(wire.AppendString(b, l.Name), l.Value)
				}
			}
			return b
		})
	}

	for part := range slices.Chunk(batch.FormerKeys, formerPerFrame) {
		b = frame(b, func(b []byte) []byte {
			b = wire.AppendUints(append(b, kindFormerKeys), batch.Index, uint64(batch.At), uint64(len(part)))
			for _, k := range part {
				for _, text := range [...]string{k.Owner, k.Consumer, k.CounterID, k.Prefix, k.Name} {
					b = wire.AppendString(b, text)
				}
			}
			return b
		})
	}

	if batch.more {
		return b
	}
	return frame(b, func(b []byte) []byte {
		if batch.Generation == 0 {
			b = wire.AppendUints(append(b, kindBatch), batch.Index, uint64(batch.At))
		} else {
			b = wire.AppendUints(append(b, kindBatchOfGeneration), batch.Index, uint64(batch.At), batch.Generation)
		}
		b = e.newSources(b, batch.Records)

		b = wire.AppendUints(b, uint64(len(batch.Records)))
		ends := batch.At
		window := int64(0)
		for i := range batch.Records {
			r := &batch.Records[i]
			hasCaller := r.Caller != quota.Digest{}
			flags := flag(hasCaller, recordHasCaller) | flag(r.Late, recordLate) | flag(r.Lost != 0, recordHasLost)
			b = wire.AppendUints(b, e.sources[r.Source], flags)
			if hasCaller {
				b = append(b, r.Caller[:]...)
			}
			b = wire.AppendUints(b, wire.Zigzag(r.Ends-ends), wire.Zigzag(r.Window-window), wire.Zigzag(r.Units))
			if r.Lost != 0 {
				b = wire.AppendUints(b, wire.Zigzag(r.Lost))
			}
			ends, window = r.Ends, r.Window
		}
		return b
	})
}

// newSources appends the sources that the file has not defined yet.
func (e *encoder) newSources(b []byte, records []quota.Record) []byte {
	var fresh []*quota.Source
	for i := range records {
		s := &records[i].Source
		if _, known := e.sources[*s]; !known {
			e.sources[*s] = uint64(len(e.sources))
			fresh = append(fresh, s)
		}
	}

	b = wire.AppendUints(b, uint64(len(fresh)))
	for _, s := range fresh {
		b = append(wire.AppendUints(b, s.Rule), s.Seed[:]...)
		b = wire.AppendString(wire.AppendString(b, s.Owner), s.Name.Endpoint)
		b = wire.AppendUints(b, uint64(s.Name.ResetSeconds), uint64(s.Name.Period.Unit))
		b = wire.AppendString(wire.AppendString(b, s.Name.Period.Zone), string(s.Name.By))
		b = wire.AppendUints(b, flag(s.Name.Shadow, sourceShadow)|flag(s.Meter, sourceMeter)|
			flag(s.Name.Prepaid, sourcePrepaid)|flag(s.Allowance, sourceAllowance))
	}
	return b
}

func flag(set bool, bit uint64) uint64 {
	if set {
		return bit
	}
	return 0
}

// decoder decodes frames.
type decoder struct {
	from *bufio.Reader
	buf  []byte
	// onlyFormer makes the decoder skip the records.
	onlyFormer bool
	sources    []quota.Source
	// at is the file offset after the last complete frame.
	at int64
}

// newDecoder checks the file's magic string and returns a decoder.
func newDecoder(from io.Reader) (*decoder, error) {
	d := &decoder{from: bufio.NewReaderSize(from, 1<<17), buf: make([]byte, len(magic))}
	if _, err := io.ReadFull(d.from, d.buf); err != nil || string(d.buf) != magic {
		return nil, errDamaged
	}
	d.at = int64(len(magic))
	return d, nil
}

// newDecoderAt returns a decoder that resumes at a location, or starts at the beginning if the location is
// zero.
func newDecoderAt(from io.Reader, first location) (*decoder, error) {
	if first.index == 0 {
		return newDecoder(from)
	}
	return &decoder{from: bufio.NewReaderSize(from, 1<<17), sources: first.sources, at: first.at}, nil
}

// next reads one frame, which is either a batch or a covered range. It returns io.EOF after the last frame.
func (d *decoder) next(batch *Batch) (from, to uint64, isBatch bool, err error) {
	var heading [frameHeaderBytes]byte
	if _, err := io.ReadFull(d.from, heading[:]); err == io.EOF {
		return 0, 0, false, io.EOF
	} else if err != nil {
		return 0, 0, false, fmt.Errorf("%w: %w", errDamaged, err)
	}
	n := binary.LittleEndian.Uint32(heading[:])
	if n > maxFrame {
		return 0, 0, false, errDamaged
	}

	if d.onlyFormer {
		if kind, err := d.from.Peek(1); err == nil && (kind[0] == kindBatch || kind[0] == kindBatchOfGeneration) {
			if _, err := d.from.Discard(int(n)); err != nil {
				return 0, 0, false, errDamaged
			}
			return 0, 0, false, nil
		}
	}

	if cap(d.buf) < int(n) {
		d.buf = make([]byte, n)
	}
	d.buf = d.buf[:n]
	checksum := binary.LittleEndian.Uint32(heading[4:])
	if _, err := io.ReadFull(d.from, d.buf); err != nil || crc32.Checksum(d.buf, castagnoli) != checksum {
		return 0, 0, false, errDamaged
	}

	r := wire.NewReader(d.buf)
	switch kind := r.Byte(); kind {
	case kindBatch, kindBatchOfGeneration, kindFormer, kindFormerKeys:
		isBatch = true
		batch.more = kind == kindFormer || kind == kindFormerKeys
		batch.Records = batch.Records[:0]
		batch.Former = nil
		batch.FormerKeys = nil
		batch.Generation = 0
		batch.Index = r.Uint("index", 1, math.MaxUint64)
		batch.At = int64(r.Uint("at", 0, math.MaxInt64))
		if kind == kindBatchOfGeneration {
			batch.Generation = r.Uint("generation", 1, math.MaxUint64)
		}

		switch kind {
		case kindFormer:
			batch.Former = wire.List(r, "former consumers", formerPerFrame, func() *catalog.Consumer { return readFormerConsumer(r) })
		case kindFormerKeys:
			batch.FormerKeys = wire.List(r, "former keys", formerPerFrame, func() FormerKey { return readFormerKey(r) })
		default:
			d.records(r, batch)
		}
		from, to = batch.Index-1, batch.Index
	case kindCovered:
		from, to = r.Uint("from", 0, math.MaxUint64), r.Uint("to", 0, math.MaxUint64)
	default:
		r.Fail("unknown kind")
	}

	if err := r.Done(); err != nil {
		return 0, 0, false, fmt.Errorf("%w: %w", errDamaged, err)
	}
	d.at += frameHeaderBytes + int64(n)
	return from, to, isBatch, nil
}

const maxText = 1 << 16

func readFormerConsumer(r *wire.Reader) *catalog.Consumer {
	text := func(field string) string { return r.String(field, 0, maxText) }
	c := &catalog.Consumer{Owner: text("domain"), ID: text("consumer"), Name: text("name"), Plan: text("plan")}
	c.Labels = wire.List(r, "labels", config.MaxLabels, func() catalog.Label {
		return catalog.Label{Name: text("label"), Value: text("value")}
	})
	return c
}

func readFormerKey(r *wire.Reader) FormerKey {
	text := func(field string) string { return r.String(field, 0, maxText) }
	return FormerKey{
		Owner:    text("domain"),
		Consumer: text("consumer"),
		Key:      Key{CounterID: text("counter"), Prefix: text("prefix"), Name: text("name")},
	}
}

func (d *decoder) records(r *wire.Reader, b *Batch) {
	text := func(field string) string { return r.String(field, 0, maxText) }
	for range r.Uint("sources", 0, maxFrame) {
		if r.Err() != nil {
			return
		}

		s := quota.Source{Rule: r.Uint("rule", 0, math.MaxUint64)}
		copy(s.Seed[:], r.Fixed("seed", len(s.Seed)))
		s.Owner = text("domain")
		s.Name.Endpoint = text("endpoint")
		s.Name.ResetSeconds = uint32(r.Uint("reset", 0, math.MaxUint32))
		s.Name.Period.Unit = quota.Unit(r.Uint("unit", 0, uint64(quota.Month)))
		s.Name.Period.Zone = text("zone")
		s.Name.By = quota.By(text("by"))

		flags := r.Uint("flags", 0, allSourceFlags)
		s.Name.Shadow = flags&sourceShadow != 0
		s.Meter = flags&sourceMeter != 0
		s.Name.Prepaid = flags&sourcePrepaid != 0
		s.Allowance = flags&sourceAllowance != 0
		d.sources = append(d.sources, s)
	}

	ends := b.At
	window := int64(0)
	for range r.Uint("records", 0, maxFrame) {
		source := r.Uint("source", 0, uint64(max(len(d.sources), 1)-1))
		if r.Err() != nil || len(d.sources) == 0 {
			return
		}

		record := quota.Record{Source: d.sources[source]}
		flags := r.Uint("flags", 0, allRecordFlags)
		if flags&recordHasCaller != 0 {
			copy(record.Caller[:], r.Fixed("caller", len(record.Caller)))
		}

		number := func(field string) int64 { return wire.Unzigzag(r.Uint(field, 0, math.MaxUint64)) }
		record.Shared = flags&recordHasCaller == 0 && record.Name.By != quota.ByAll
		record.Late = flags&recordLate != 0
		record.Ends = ends + number("ends")
		record.Window = window + number("window")
		record.Units = number("units")
		if flags&recordHasLost != 0 {
			record.Lost = number("lost")
		}

		ends, window = record.Ends, record.Window
		b.Records = append(b.Records, record)
	}
}
