package catalog

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"unique"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

// ConsumerOp identifies the operation of a ConsumerCommand.
type ConsumerOp byte

// Consumer operations. Their values are stored in the Raft log and must never be reused.
const (
	// PutConsumer creates or updates a consumer.
	PutConsumer ConsumerOp = 1
	// DeleteConsumer removes a consumer and its keys.
	DeleteConsumer ConsumerOp = 2
	// AddKey adds an API key to a consumer.
	AddKey ConsumerOp = 3
	// DeleteKey revokes an API key.
	DeleteKey ConsumerOp = 4
	// putMore encodes a PutConsumer that sets more than a name and a plan.
	putMore ConsumerOp = 5
	// addExpiring encodes an AddKey that sets an expiry.
	addExpiring ConsumerOp = 6
	// NoteKey advances the warning about a key's expiry to the next stage.
	NoteKey ConsumerOp = 7
	// addDetailed encodes an AddKey that has KeySettings.
	addDetailed ConsumerOp = 8
	// PutKey changes a key's expiry, budget or name. It requires feature level 8.
	PutKey ConsumerOp = 9
	// putNew encodes a PutConsumer with MustBeNew.
	putNew ConsumerOp = 10
)

// ConsumerFields is a bit set of consumer fields.
type ConsumerFields uint8

// Bits of ConsumerFields. Their values are stored in the Raft log.
const (
	KeepName ConsumerFields = 1 << iota
	KeepPlan
	KeepLabels
	KeepClaim
	KeepSuspended

	keepAll = 1<<iota - 1
)

// ConsumerCommand is a change to one consumer.
type ConsumerCommand struct {
	Op        ConsumerOp
	Owner, ID string
	// PutConsumer sets the following fields, which are described at Consumer.
	Name, Plan string
	Labels     []Label
	Claim      string
	Suspended  bool
	// Keep lists the fields that an existing consumer retains. With KeepLabels, Labels is merged into the
	// existing labels, and an empty value deletes a label.
	Keep ConsumerFields
	// MustBeNew makes PutConsumer fail with ErrPrecondition if the consumer exists. It requires feature level 8.
	MustBeNew bool
	// Prefix is used by AddKey, PutKey, DeleteKey and NoteKey, and Digest only by AddKey.
	Prefix string
	Digest [sha256.Size]byte
	// Expires is the expiry of the key that AddKey adds or PutKey changes. OthersExpire makes AddKey a rotation: the key
	// in Key.Replaces, or else every ordinary key, expires by then at the latest.
	Expires, OthersExpire Expiry
	Key                   KeySettings
	// continues is the prefix of the key whose counts a rotation takes over without Key.Replaces. It is not encoded,
	// because ContinueKey sets it.
	continues string
	// Notice is the stage that NoteKey records.
	Notice Notice
	// ordinal applies to a new consumer. It is not encoded, because NumberNamesake sets it.
	ordinal uint32
}

// ConsumerFault explains why a consumer ID is invalid, or returns "" if it is valid. Email addresses are valid
// unless they contain characters that must be escaped in a URL.
func ConsumerFault(id string) string {
	isForbidden := func(r rune) bool { return !isKeyRune(r) && !strings.ContainsRune("@+!$&'*=", r) }
	isDotSegment := id == "." || id == ".."
	if id == "" || len(id) > MaxConsumerBytes || isDotSegment || strings.ContainsFunc(id, isForbidden) {
		return fmt.Sprintf("must be 1 to %d characters from A-Z a-z 0-9 . _ ~ - @ + ! $ & ' * =", MaxConsumerBytes)
	}
	return ""
}

// maxPlainConsumerBytes is the maximum ID length below feature level 6.
const maxPlainConsumerBytes = 64

// IsPlain reports whether feature level 3 can represent the command.
func (c *ConsumerCommand) IsPlain() bool {
	return !c.hasMore() && len(c.ID) <= maxPlainConsumerBytes && !strings.ContainsFunc(c.ID, func(r rune) bool {
		return !isKeyRune(r)
	})
}

func (c *ConsumerCommand) hasMore() bool {
	return len(c.Labels) > 0 || c.Claim != "" || c.Suspended || c.Keep != 0
}

// Resolved returns an equivalent PutConsumer without Keep, by copying the kept fields from the existing consumer,
// old. That argument is nil for a new consumer.
func (c ConsumerCommand) Resolved(old *Consumer) ConsumerCommand {
	if old == nil {
		old = &Consumer{}
	}

	if c.Keep&KeepName != 0 {
		c.Name = old.Name
	}
	if c.Keep&KeepPlan != 0 {
		c.Plan = old.Plan
	}
	if c.Keep&KeepLabels != 0 {
		c.Labels = changedLabels(old.Labels, c.Labels)
	}
	if c.Keep&KeepClaim != 0 {
		c.Claim = old.Claim
	}
	if c.Keep&KeepSuspended != 0 {
		c.Suspended = old.Suspended
	}

	c.Keep = 0
	return c
}

func isKeyRune(r rune) bool {
	isLetter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
	isDigit := r >= '0' && r <= '9'
	return isLetter || isDigit || strings.ContainsRune("._~-", r)
}

// Check returns an error if the command is invalid.
func (c *ConsumerCommand) Check() error {
	if !c.fieldsMatchOp() {
		return errUnused
	}

	var invalidID error
	if fault := ConsumerFault(c.ID); fault != "" {
		invalidID = errors.New("a consumer's ID " + fault)
	}
	return cmp.Or(
		config.CheckLength("key", len(c.Owner), 1, config.MaxKeyBytes),
		invalidID,
		config.CheckLength("name", len(c.Name), 0, config.MaxNameBytes),
		config.CheckLength("plan", len(c.Plan), 0, config.MaxPlanBytes),
		config.CheckLength("prefix", len(c.Prefix), 0, maxKeyPrefixBytes),
		config.CheckLength("claim", len(c.Claim), 0, MaxClaimValueBytes),
		checkLabels(c.Labels, c.Keep&KeepLabels != 0),
		c.Expires.check(), c.OthersExpire.check(), c.checkKeySettings(),
	)
}

// fieldsMatchOp reports whether the operation is known, and the command has only fields that belong to it.
func (c *ConsumerCommand) fieldsMatchOp() bool {
	isKeyOp := c.Op == AddKey || c.Op == PutKey || c.Op == DeleteKey || c.Op == NoteKey
	isConsumerOp := c.Op == PutConsumer || c.Op == DeleteConsumer
	hasConsumerFields := c.Name != "" || c.Plan != "" || c.hasMore() || c.MustBeNew
	hasNewKeyFields := c.Digest != [sha256.Size]byte{} || c.OthersExpire != Never

	switch {
	case !isKeyOp && !isConsumerOp,
		hasConsumerFields && c.Op != PutConsumer,
		hasNewKeyFields && c.Op != AddKey,
		c.Expires != Never && c.Op != AddKey && c.Op != PutKey,
		(c.Prefix != "") != isKeyOp,
		(c.Notice != NoticeNone) != (c.Op == NoteKey),
		c.Notice > NoticeDelivered:
		return false
	}
	return true
}

// Append appends the command's encoding.
//
//	01 domain string | id string | name string | plan string
//	02 domain string | id string
//	03 domain string | id string | prefix string | 32 bytes
//	04 domain string | id string | prefix string
//	05 domain string | id string | name string | plan string | more
//	06 domain string | id string | prefix string | 32 bytes | expires uint | others expire uint
//	07 domain string | id string | prefix string | notice byte
//	08 domain string | id string | prefix string | 32 bytes | expires uint | others expire uint | settings
//	09 domain string | id string | prefix string | expires uint | settings
//	0a domain string | id string | name string | plan string | more
//
// more is described at appendMore, and settings at KeySettings.append.
func (c *ConsumerCommand) Append(b []byte) []byte {
	op := c.Op
	if c.MustBeNew {
		op = putNew
	} else if c.hasMore() {
		op = putMore
	} else if op == AddKey && c.NeedsLevel8() {
		op = addDetailed
	} else if op == AddKey && c.NeedsLevel7() {
		op = addExpiring
	}

	b = wire.AppendString(wire.AppendString(append(b, byte(op)), c.Owner), c.ID)
	switch c.Op {
	case PutConsumer:
		b = wire.AppendString(wire.AppendString(b, c.Name), c.Plan)
		if op != PutConsumer {
			b = appendMore(b, c.Labels, c.Claim, c.Suspended, c.Keep, false)
		}
	case AddKey:
		b = append(wire.AppendString(b, c.Prefix), c.Digest[:]...)
		if op != AddKey {
			b = wire.AppendUints(b, uint64(c.Expires), uint64(c.OthersExpire))
		}
		if op == addDetailed {
			b = c.Key.append(b)
		}
	case PutKey:
		b = c.Key.append(wire.AppendUints(wire.AppendString(b, c.Prefix), uint64(c.Expires)))
	case NoteKey:
		b = append(wire.AppendString(b, c.Prefix), byte(c.Notice))
	case DeleteKey:
		b = wire.AppendString(b, c.Prefix)
	}
	return b
}

// ReadConsumerCommand decodes the output of ConsumerCommand.Append.
func ReadConsumerCommand(r *wire.Reader) ConsumerCommand {
	d := decoder{r}
	c := ConsumerCommand{
		Op:    ConsumerOp(d.Byte()),
		Owner: d.String("domain", 1, config.MaxKeyBytes),
		ID:    d.String("consumer", 1, MaxConsumerBytes),
	}

	switch c.Op {
	case PutConsumer, putMore, putNew:
		c.Name = d.String("name", 0, config.MaxNameBytes)
		c.Plan = d.interned("plan", 0, config.MaxPlanBytes)
		if c.Op != PutConsumer {
			c.MustBeNew = c.Op == putNew
			c.Op = PutConsumer
			var expiries bool
			c.Labels, c.Claim, c.Suspended, c.Keep, expiries = d.more()
			if expiries || (!c.hasMore() && !c.MustBeNew) {
				r.Fail("non-canonical consumer encoding")
			}
		}
	case AddKey, addExpiring:
		c.Prefix = d.String("prefix", 1, maxKeyPrefixBytes)
		c.Digest = d.digest()
		if c.Op == addExpiring {
			c.Op = AddKey
			c.Expires = d.expiry(Never)
			c.OthersExpire = d.expiry(Never)
			if !c.NeedsLevel7() {
				r.Fail("non-canonical key encoding")
			}
		}
	case addDetailed:
		c.Op = AddKey
		c.Prefix = d.String("prefix", 1, maxKeyPrefixBytes)
		c.Digest = d.digest()
		c.Expires = d.expiry(Never)
		c.OthersExpire = d.expiry(Never)
		c.Key = d.keySettings()
		if !c.NeedsLevel8() {
			r.Fail("non-canonical key encoding")
		}
	case PutKey:
		c.Prefix = d.String("prefix", 1, maxKeyPrefixBytes)
		c.Expires = d.expiry(Never)
		c.Key = d.keySettings()
	case NoteKey:
		c.Prefix = d.String("prefix", 1, maxKeyPrefixBytes)
		c.Notice = Notice(d.Byte())
	case DeleteKey:
		c.Prefix = d.String("prefix", 1, maxKeyPrefixBytes)
	}

	if r.Err() == nil {
		if err := c.Check(); err != nil {
			r.Fail("%v", err)
		}
	}
	return c
}

// Bits for a consumer's optional fields. The fields that are present follow in bit order, which leaves room to
// add more.
const (
	moreSuspended  = 1 << 0 // nothing follows
	moreClaim      = 1 << 1 // claim string
	moreLabels     = 1 << 2 // n uint | n × ( name string | value string ), sorted by name
	moreKeeps      = 1 << 3 // Keep uint, only in commands
	moreExpiries   = 1 << 4 // nothing follows, but the consumer ends with its keys' expiries; as of feature level 7
	moreOrdinal    = 1 << 5 // ordinal uint, only in snapshots; as of feature level 8
	moreKeyDetails = 1 << 6 // nothing follows, but see appendKeyDetails; only in snapshots, as of feature level 8

	moreInCommands = moreSuspended | moreClaim | moreLabels | moreKeeps | moreExpiries
)

// appendMore appends the bits as a uint, followed by the fields that are present.
func appendMore(b []byte, labels []Label, claim string, suspended bool, keep ConsumerFields, expiries bool) []byte {
	return appendMoreWith(b, 0, labels, claim, suspended, keep, expiries)
}

// appendMoreWith also sets the given bits, whose fields the caller appends.
func appendMoreWith(
	b []byte, bits uint64, labels []Label, claim string, suspended bool, keep ConsumerFields, expiries bool,
) []byte {
	if expiries {
		bits |= moreExpiries
	}
	if suspended {
		bits |= moreSuspended
	}
	if claim != "" {
		bits |= moreClaim
	}
	if len(labels) > 0 {
		bits |= moreLabels
	}
	if keep != 0 {
		bits |= moreKeeps
	}

	b = wire.AppendUints(b, bits)
	if claim != "" {
		b = wire.AppendString(b, claim)
	}
	if len(labels) > 0 {
		b = appendLabels(b, labels)
	}
	if keep != 0 {
		b = wire.AppendUints(b, uint64(keep))
	}
	return b
}

func (d *decoder) more() (labels []Label, claim string, suspended bool, keep ConsumerFields, expiries bool) {
	return d.moreFields(d.Uint("what a consumer has", 0, moreInCommands))
}

// moreFields reads the fields that follow the bits, except for the ordinal.
func (d *decoder) moreFields(
	bits uint64,
) (labels []Label, claim string, suspended bool, keep ConsumerFields, expiries bool) {
	if bits&moreClaim != 0 {
		claim = d.String("claim", 1, MaxClaimValueBytes)
	}
	if bits&moreLabels != 0 {
		labels = d.labels()
		if d.Err() == nil && len(labels) == 0 {
			d.Fail("no labels")
		}
	}
	if bits&moreKeeps != 0 {
		keep = ConsumerFields(d.Uint("kept fields", 1, keepAll))
	}
	return labels, claim, bits&moreSuspended != 0, keep, bits&moreExpiries != 0
}

// appendStoredMore is appendMore for a consumer in a snapshot.
func appendStoredMore(b []byte, c *Consumer) []byte {
	var bits uint64
	if hasKeyDetails(c.Keys) {
		bits = moreKeyDetails
	}
	if c.ordinal == 0 {
		return appendMoreWith(b, bits, c.Labels, c.Claim, c.Suspended, 0, c.expiring)
	}
	b = appendMoreWith(b, bits|moreOrdinal, c.Labels, c.Claim, c.Suspended, 0, c.expiring)
	return wire.AppendUints(b, uint64(c.ordinal))
}

// storedMore decodes the output of appendStoredMore.
func (d *decoder) storedMore(c *Consumer) (keyDetails bool) {
	bits := d.Uint("what a consumer has", 0, moreInCommands|moreOrdinal|moreKeyDetails)
	var keep ConsumerFields
	c.Labels, c.Claim, c.Suspended, keep, c.expiring = d.moreFields(bits)
	if keep != 0 || checkLabels(c.Labels, false) != nil {
		d.Fail("a consumer with the labels %v that keeps %d", c.Labels, keep)
	}

	if bits&moreOrdinal != 0 {
		c.ordinal = uint32(d.Uint("ordinal", 2, math.MaxUint32))
	}
	return bits&moreKeyDetails != 0
}

// interned reads a string that many consumers are likely to share, and interns it.
func (d *decoder) interned(field string, minBytes, maxBytes int) string {
	return unique.Make(d.String(field, minBytes, maxBytes)).Value()
}

func (d *decoder) digest() (sum [sha256.Size]byte) {
	for i := range sum {
		sum[i] = d.Byte()
	}
	return sum
}

// Consumers writes the consumer section of a snapshot.
type Consumers struct {
	consumers *consumers
	more      bool
}

// ConsumersPart returns a writer for the state's consumers, which is valid until the state changes. If the more
// argument is true, the output includes the fields added in feature level 6.
func (s *State) ConsumersPart(more bool) Consumers { return Consumers{&s.consumers, more} }

// WriteTo writes all consumers, sorted by API and ID:
//
//	n uint | n × ( domain string | id string | name string | plan string |
//	               k uint | k × ( prefix string | 32 bytes | created uint ) |
//	               more | former, both as of feature level 6 | [ k × ( expiry uint | notice uint ) ] |
//	               [ k × details, see appendKeyDetails ] )
func (cs Consumers) WriteTo(w io.Writer) (written int64, err error) {
	b := wire.AppendUints(nil, uint64(cs.consumers.byID.Len()))
	flush := func(minBytes int) bool {
		if err == nil && len(b) >= minBytes {
			var n int
			n, err = w.Write(b)
			written = written + int64(n)
			b = b[:0]
		}
		return err == nil
	}

	cs.consumers.byID.Scan(func(c *Consumer) bool {
		b = wire.AppendString(wire.AppendString(b, c.Owner), c.ID)
		b = wire.AppendString(wire.AppendString(b, c.Name), c.Plan)
		b = wire.AppendUints(b, uint64(len(c.Keys)))
		for _, k := range c.Keys {
			b = append(wire.AppendString(b, k.Prefix), k.Digest[:]...)
			b = wire.AppendUints(b, uint64(k.Created))
		}

		if cs.more {
			b = appendFormer(appendStoredMore(b, c), c)
		}
		if c.expiring {
			b = appendTerms(b, c.Keys)
		}
		if hasKeyDetails(c.Keys) {
			b = appendKeyDetails(b, c.Keys)
		}
		return flush(32 << 10)
	})

	flush(1)
	return written, err
}

// DecodeConsumers decodes the output of Consumers.WriteTo into the state. The more argument must have the same
// value as when the data was written.
func (s *State) DecodeConsumers(b []byte, more bool) error {
	d := decoder{wire.NewReader(b)}
	last := &Consumer{}
	for range d.Uint("number of consumers", 0, math.MaxUint32) {
		c := &Consumer{
			Owner: d.String("domain", 1, config.MaxKeyBytes),
			ID:    d.String("consumer", 1, MaxConsumerBytes),
			Name:  d.String("name", 0, config.MaxNameBytes),
			Plan:  d.interned("plan", 0, config.MaxPlanBytes),
			Keys: wire.List(d.Reader, "keys", MaxConsumerKeys, func() Key {
				return Key{
					Prefix:  d.String("prefix", 1, maxKeyPrefixBytes),
					Digest:  d.digest(),
					Created: int64(d.Uint("created", 0, math.MaxInt64)),
				}
			}),
		}
		if more {
			details := d.storedMore(c)
			d.former(c)
			if c.expiring {
				d.terms(c.Keys)
			}
			if details {
				d.keyDetails(c.Keys)
			}
		}
		if d.Err() != nil {
			break
		}

		if c.Owner == last.Owner {
			c.Owner = last.Owner // share one string
		}
		if !consumerLess(last, c) {
			d.Fail("consumer %q of %q is out of order", c.ID, c.Owner)
		}

		last = c
		s.replace(nil, c)
	}

	if err := d.Done(); err != nil {
		return fmt.Errorf("consumers: %w", err)
	}
	return nil
}
