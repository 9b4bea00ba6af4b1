package rejections

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"unique"

	"github.com/tollgate/tollgate/store/wire"
)

// The journal, and a node's response to a query, are sequences of frames. Each frame stands alone, so damage only
// loses the frames that it touches.
//
//	frame   magic:4 bytes length:4 bytes crc:4 bytes payload
//	payload incomplete:u { owner:s id:s incomplete:u n:u { minutes:u count:u reason } }
//	reason  position:u [ api:s code:u limit:s ]
//
// A row's minutes are counted from the previous row, or from 0. A reason is written out where it first occurs in the
// frame, and later rows only give its position among the frame's reasons. u is a uvarint, and s is a length-prefixed
// string.
const (
	// frameMagic ends with the format's version. It is not valid UTF-8, so no name can contain it.
	frameMagic  = "\xffrj\x01"
	headerBytes = len(frameMagic) + 8
	// frameBytes is the size at which the next caller starts a new frame.
	frameBytes = 16 << 10
	// maxTextBytes is far above the longest name or limit.
	maxTextBytes = 64 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// frameWriter appends frames to out. The zero value is ready to use.
type frameWriter struct {
	out     []byte
	payload []byte // empty between frames
	reasons map[unique.Handle[Reason]]uint64
}

// markIncomplete starts a frame that sets history.incomplete, unless the minute is 0.
func (w *frameWriter) markIncomplete(before minute) {
	if before != 0 {
		w.finish()
		w.payload = wire.AppendUints(w.payload, uint64(before))
	}
}

// add writes one caller's rows, which must be sorted by minute.
func (w *frameWriter) add(caller Caller, incomplete minute, rows ...row) {
	b := w.payload
	if len(b) == 0 {
		b = wire.AppendUints(b, 0)
	}
	if w.reasons == nil {
		w.reasons = map[unique.Handle[Reason]]uint64{}
	}

	b = wire.AppendString(b, caller.Owner)
	b = wire.AppendString(b, caller.ID)
	b = wire.AppendUints(b, uint64(incomplete), uint64(len(rows)))

	var previous minute
	for _, r := range rows {
		position, known := w.reasons[r.reason]
		if !known {
			position = uint64(len(w.reasons))
			w.reasons[r.reason] = position
		}

		b = wire.AppendUints(b, uint64(r.minute-previous), uint64(r.count), position)
		if !known {
			reason := r.reason.Value()
			b = wire.AppendString(b, reason.API)
			b = wire.AppendUints(b, uint64(reason.Code))
			b = wire.AppendString(b, reason.Limit)
		}
		previous = r.minute
	}

	w.payload = b
	if len(b) >= frameBytes {
		w.finish()
	}
}

// finish ends the current frame, if any, and returns all frames.
func (w *frameWriter) finish() []byte {
	if len(w.payload) > 0 {
		w.out = append(w.out, frameMagic...)
		w.out = binary.BigEndian.AppendUint32(w.out, uint32(len(w.payload)))
		w.out = binary.BigEndian.AppendUint32(w.out, crc32.Checksum(w.payload, castagnoli))
		w.out = append(w.out, w.payload...)
		w.payload = w.payload[:0]
		clear(w.reasons)
	}
	return w.out
}

// readFrames passes each caller's rows to visit, which must not keep the slice, and returns the latest minute from
// markIncomplete. It skips whatever is damaged, and then returns an error as well.
func readFrames(b []byte, visit func(caller Caller, incomplete minute, rows ...row)) (incomplete minute, err error) {
	damaged := 0
	for len(b) > 0 {
		payload, ok := firstPayload(b)
		if !ok {
			junk, _, _ := bytes.Cut(b[1:], []byte(frameMagic))
			damaged = damaged + 1 + len(junk)
			b = b[1+len(junk):]
			continue
		}

		before, err := readPayload(payload, visit)
		if err != nil {
			damaged += headerBytes + len(payload)
		}
		incomplete = max(incomplete, before)
		b = b[headerBytes+len(payload):]
	}

	if damaged > 0 {
		return incomplete, fmt.Errorf("%d bytes are damaged", damaged)
	}
	return incomplete, nil
}

// firstPayload returns the payload of the frame at the start of b, or false if there is no intact frame.
func firstPayload(b []byte) ([]byte, bool) {
	if len(b) < headerBytes || string(b[:len(frameMagic)]) != frameMagic {
		return nil, false
	}

	length := binary.BigEndian.Uint32(b[len(frameMagic):])
	sum := binary.BigEndian.Uint32(b[len(frameMagic)+4:])
	if uint64(length) > uint64(len(b)-headerBytes) {
		return nil, false
	}

	payload := b[headerBytes:][:length]
	return payload, crc32.Checksum(payload, castagnoli) == sum
}

func readPayload(payload []byte, visit func(Caller, minute, ...row)) (minute, error) {
	r := wire.NewReader(payload)
	text := func(field string) string { return r.String(field, 0, maxTextBytes) }
	bound := func() minute { return minute(r.Uint("incomplete", 0, uint64(lastMinute)+1)) }

	var reasons []unique.Handle[Reason]
	var rows []row
	incomplete := bound()
	for r.Left() {
		caller := Caller{text("owner"), text("consumer")}
		before := bound()

		var at minute
		rows = rows[:0]
		for range r.Uint("rows", 1, uint64(len(payload))) {
			at += minute(r.Uint("minutes", 0, uint64(lastMinute-at)))
			count := r.Uint("count", 1, math.MaxUint32)
			position := r.Uint("reason", 0, uint64(len(reasons)))
			if position == uint64(len(reasons)) {
				var reason Reason
				reason.API = text("API")
				reason.Code = int(r.Uint("code", 0, math.MaxInt32))
				reason.Limit = text("limit")
				reasons = append(reasons, unique.Make(reason))
			}
			if r.Err() != nil {
				break
			}
			rows = append(rows, row{at, uint32(count), reasons[position]})
		}

		if r.Err() == nil {
			visit(caller, before, rows...)
		}
	}
	return incomplete, r.Done()
}
