package catalog

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

// Op is what a Command does.
type Op byte

// The commands. Their numbers are in the Raft log: they are never reused.
const (
	// OpPut saves a draft, and deploys it if Deploy is set.
	OpPut Op = 1
	// OpDeploy makes the draft of a domain live.
	OpDeploy Op = 2
	// OpDelete removes a domain.
	OpDelete Op = 3
	// opIf stands, in the encoding alone, before a command that has a
	// Precondition.
	opIf Op = 4
	// opBy stands, in the encoding alone, before a command that has an Origin.
	opBy Op = 5
	// opRollBack stands, in the encoding alone, for an OpDeploy that has a
	// Revision.
	opRollBack Op = 6
	// opFrom stands, in the encoding alone, before an OpPut that has Files.
	opFrom Op = 7
	// OpConsumers changes many consumers of a domain, all or none. Level6.
	OpConsumers Op = 8
	// OpMove and OpCarry move the consumers of a domain to a product. Level6.
	OpMove  Op = 9
	OpCarry Op = 10
)

// The flags of OpPut.
const (
	flagDeploy    = 1 << 0
	flagMustBeNew = 1 << 1
)

// Command is one change of the catalogue.
type Command struct {
	Op Op
	// Draft is what OpPut saves; unused otherwise.
	Draft config.Draft
	// Deploy makes OpPut deploy what it saves; unused otherwise.
	Deploy bool
	// MustBeNew has OpPut fail with ErrExists if there is a domain of that
	// key; unused otherwise.
	MustBeNew bool
	// Key is the domain of OpDeploy, OpDelete and OpConsumers; unused otherwise.
	Key string
	// To is the product of OpMove and OpCarry; unused otherwise.
	To string
	// Consumers are what OpConsumers changes, rising by ID; unused otherwise.
	Consumers []ConsumerImport
	// Revision has OpDeploy make a former revision live instead of the draft; 0:
	// the draft. Unused otherwise.
	Revision uint64
	// If must hold of the domain, or the command fails with ErrPrecondition.
	If Precondition
	// By is who asked for it. It came with rules 3.
	By Origin
	// Files are the names of the files that the document of OpPut comes from, up to MaxFiles. They
	// came with rules 6.
	Files []string
}

// IsPlain reports whether the command needs no rules beyond the second, but for its
// origin, which it can do without.
func (c *Command) IsPlain() bool { return c.Draft.IsPlain() && c.Revision == 0 }

// Put is the command that saves d and, with deploy, makes it live.
func Put(d config.Draft, deploy bool) Command { return Command{Op: OpPut, Draft: d, Deploy: deploy} }

// Deploy is the command that makes the draft of key live.
func Deploy(key string) Command { return Command{Op: OpDeploy, Key: key} }

// RollBack is the command that makes a former revision of key live.
func RollBack(key string, revision uint64) Command {
	return Command{Op: OpDeploy, Key: key, Revision: revision}
}

// Delete is the command that removes the domain key.
func Delete(key string) Command { return Command{Op: OpDelete, Key: key} }

// TakeIn is the command that changes many consumers of the domain key.
func TakeIn(key string, list []ConsumerImport) Command {
	return Command{Op: OpConsumers, Key: key, Consumers: list}
}

// Check tells whether the command is within the bounds of its encoding. What
// Append makes of a command that passed is decoded to the same command; of one
// that did not pass it may be undecodable. Whoever proposes a command calls it
// first; a Draft of a Document always passes.
func (c *Command) Check() error {
	unused := func() error {
		d := &c.Draft
		if c.Deploy || c.MustBeNew || d.Key != "" || d.Name != "" || d.Endpoints != 0 || d.Document != nil || d.Size != 0 || d.Limits != nil || d.SingleUse != 0 || d.PublicURLs != nil || d.Offer != nil {
			return errUnused
		}
		return nil
	}
	if err := cmp.Or(c.If.check(), c.By.Check(), checkFiles(c.Files)); err != nil {
		return err
	}
	if c.Files != nil && c.Op != OpPut {
		return errUnused
	}
	if c.Revision != 0 && c.Op != OpDeploy || c.Consumers != nil && c.Op != OpConsumers || (c.To != "") != (c.Op == OpMove || c.Op == OpCarry) {
		return errUnused
	}
	switch c.Op {
	case OpPut:
		if c.Key != "" {
			return errUnused
		}
		return c.Draft.Check()
	case OpDeploy, OpDelete:
		if err := unused(); err != nil {
			return err
		}
		return config.CheckLength("key", len(c.Key), 1, config.MaxKeyBytes)
	case OpMove, OpCarry:
		return cmp.Or(unused(), config.CheckLength("key", len(c.Key), 1, config.MaxKeyBytes), config.CheckLength("product", len(c.To), 1, config.MaxKeyBytes))
	case OpConsumers:
		return cmp.Or(unused(), config.CheckLength("key", len(c.Key), 1, config.MaxKeyBytes), checkConsumerImports(c.Consumers))
	}
	return fmt.Errorf("unknown operation %d", c.Op)
}

// Append appends the command's encoding to b. Its version is the caller's
// business, who puts it in front.
//
//	put     01 | flags byte (1: deploy, 2: must be new) | draft
//	deploy  02 | key string
//	delete  03 | key string
//	if      04 | precondition | from, put, deploy, delete or roll back
//	by      05 | origin | if, from, put, deploy, delete or roll back
//	back    06 | key string | revision uint
//	from    07 | n uint | n × name string | put
//	move    09 | key string | product string
//	carry   0a | key string | product string
//	take in 08 | key string | what appendConsumerImports describes
//
//	draft   key string | name string | endpoints uint | document | conditions
//
// A command without a Precondition is encoded as before there were any: it
// stands so in older logs; and so does a document that is not compressed.
// precondition is described in precondition.go, uint, string, document and
// conditions in wire.go.
func (c *Command) Append(b []byte) []byte {
	if !c.By.IsZero() {
		b = c.By.Append(append(b, byte(opBy)))
	}
	if !c.If.IsZero() {
		b = c.If.append(append(b, byte(opIf)))
	}
	if c.Revision != 0 {
		return wire.AppendUints(wire.AppendString(append(b, byte(opRollBack)), c.Key), c.Revision)
	}
	if c.Files != nil {
		b = appendFiles(append(b, byte(opFrom)), c.Files)
	}
	b = append(b, byte(c.Op))
	switch c.Op {
	case OpPut:
	case OpMove, OpCarry:
		return wire.AppendString(wire.AppendString(b, c.Key), c.To)
	case OpConsumers:
		return appendConsumerImports(wire.AppendString(b, c.Key), c.Consumers)
	default:
		return wire.AppendString(b, c.Key)
	}
	var flags byte
	if c.Deploy {
		flags |= flagDeploy
	}
	if c.MustBeNew {
		flags |= flagMustBeNew
	}
	b = wire.AppendString(append(b, flags), c.Draft.Key)
	b = wire.AppendString(b, c.Draft.Name)
	b = wire.AppendUints(b, uint64(c.Draft.Endpoints))
	b = appendDocument(b, c.Draft.Document, c.Draft.Size)
	return appendLimits(b, c.Draft.Limits, c.Draft.SingleUse, c.Draft.PublicURLs, c.Draft.Offer)
}

// DecodeCommand reads what Append wrote, and nothing else. It keeps no part
// of b.
func DecodeCommand(b []byte) (Command, error) {
	d := decoder{wire.NewReader(b)}
	c := Command{Op: Op(d.Byte())}
	if c.Op == opBy {
		if c.By = ReadOrigin(d.Reader); c.By.IsZero() {
			d.Fail("an origin that says nothing")
		}
		c.Op = Op(d.Byte())
	}
	if c.Op == opIf {
		c.If = d.precondition()
		c.Op = Op(d.Byte())
	}
	if c.Op == opFrom {
		if c.Files = d.files(); len(c.Files) == 0 {
			d.Fail("a document from no files")
		}
		if c.Op = Op(d.Byte()); c.Op != OpPut {
			d.Fail("files belong to operation %d, must be %d", c.Op, OpPut)
		}
	}
	switch c.Op {
	case OpPut:
		flags := d.Byte()
		if flags&^(flagDeploy|flagMustBeNew) != 0 {
			d.Fail("flags are %#x, only %#x are known", flags, flagDeploy|flagMustBeNew)
		}
		c.Deploy, c.MustBeNew = flags&flagDeploy != 0, flags&flagMustBeNew != 0
		c.Draft.Key = d.String("key", 1, config.MaxKeyBytes)
		c.Draft.Name = d.String("name", 0, config.MaxNameBytes)
		c.Draft.Endpoints = int(d.Uint("endpoints", 0, config.MaxEndpoints))
		c.Draft.Document, c.Draft.Size = d.document()
		c.Draft.Limits, c.Draft.SingleUse, c.Draft.PublicURLs, c.Draft.Offer = d.limits()
	case OpDeploy, OpDelete:
		c.Key = d.String("key", 1, config.MaxKeyBytes)
	case OpMove, OpCarry:
		c.Key, c.To = d.String("key", 1, config.MaxKeyBytes), d.String("product", 1, config.MaxKeyBytes)
	case OpConsumers:
		c.Key = d.String("key", 1, config.MaxKeyBytes)
		c.Consumers = d.consumerImports()
	case opRollBack:
		c.Op = OpDeploy
		c.Key, c.Revision = d.String("key", 1, config.MaxKeyBytes), d.Uint("revision", 1, math.MaxUint64)
	default:
		d.Fail("unknown operation %d", c.Op)
	}
	if err := d.Done(); err != nil {
		return Command{}, fmt.Errorf("catalog command: %w", err)
	}
	return c, nil
}

// MaxPreconditionSerials bounds the serials of one Precondition.
const MaxPreconditionSerials = 64

// ErrPrecondition is the answer to a command whose Precondition does not hold.
var ErrPrecondition = errors.New("the domain is not as the precondition says")

// Precondition is what must be true of a domain's draft when a command is
// applied, so that of two administrators who read the same draft only one can
// change it (RFC 9110, 13.1). The zero value asks for nothing; of the fields
// at most one is set.
type Precondition struct {
	// Absent asks that there is no domain of that key.
	Absent bool
	// Present asks that there is one.
	Present bool
	// Serials asks that the draft has one of these, which rise.
	Serials []uint64
}

// IsZero tells whether p asks for nothing.
func (p *Precondition) IsZero() bool { return !p.Absent && !p.Present && len(p.Serials) == 0 }

// Holds tells whether p is true of a domain whose draft has that serial, 0
// being the serial of a domain that does not exist.
func (p *Precondition) Holds(serial uint64) bool {
	switch {
	case p.Absent:
		return serial == 0
	case p.Present:
		return serial != 0
	case len(p.Serials) > 0:
		return slices.Contains(p.Serials, serial)
	}
	return true
}

// What a Precondition asks for, in its encoding.
const (
	askAbsent  = 0
	askPresent = 1
	askSerials = 2
)

// append appends the encoding of a precondition that is not zero.
//
//	precondition  00 (absent) | 01 (present) | 02 n uint | n × serial uint
func (p *Precondition) append(b []byte) []byte {
	switch {
	case p.Absent:
		return append(b, askAbsent)
	case p.Present:
		return append(b, askPresent)
	}
	b = wire.AppendUints(append(b, askSerials), uint64(len(p.Serials)))
	for _, serial := range p.Serials {
		b = wire.AppendUints(b, serial)
	}
	return b
}

// precondition reads what append wrote.
func (d *decoder) precondition() Precondition {
	switch ask := d.Byte(); ask {
	case askAbsent:
		return Precondition{Absent: true}
	case askPresent:
		return Precondition{Present: true}
	case askSerials:
		var p Precondition
		least := uint64(1)
		for range d.Uint("number of serials", 1, MaxPreconditionSerials) {
			serial := d.Uint("serial", least, math.MaxUint64-1)
			p.Serials = append(p.Serials, serial)
			least = serial + 1
		}
		return p
	default:
		d.Fail("the precondition is of kind %d, must be 0 to 2", ask)
	}
	return Precondition{}
}

// check tells whether the precondition is within the bounds of its encoding.
func (p *Precondition) check() error {
	kinds := 0
	for _, set := range []bool{p.Absent, p.Present, len(p.Serials) > 0} {
		if set {
			kinds++
		}
	}
	switch {
	case kinds > 1:
		return errors.New("the precondition asks for more than one thing")
	case len(p.Serials) > MaxPreconditionSerials:
		return fmt.Errorf("%d serials, at most %d are allowed", len(p.Serials), MaxPreconditionSerials)
	}
	least := uint64(1)
	for _, serial := range p.Serials {
		if serial < least || serial == math.MaxUint64 {
			return errors.New("the serials of the precondition must rise from 1")
		}
		least = serial + 1
	}
	return nil
}

// MaxNoteRunes bounds the note of a change, in characters.
const MaxNoteRunes = 1000

// Origin is who asked for a change, and why.
type Origin struct {
	// Name and Role are those of the token; empty where there are none. Address is
	// where the request came from.
	Name, Role, Address string
	// Note is what the administrator says of the change; up to MaxNoteRunes.
	Note string
}

// IsZero reports whether nobody is known to have asked.
func (o *Origin) IsZero() bool { return *o == Origin{} }

const (
	maxOriginBytes = 128
	maxNoteBytes   = 4 * MaxNoteRunes
)

// Check tells whether the origin is within its bounds.
func (o *Origin) Check() error {
	note := error(nil)
	if !utf8.ValidString(o.Note) {
		note = errors.New("the note is not UTF-8")
	}
	return cmp.Or(note,
		config.CheckLength("name", len(o.Name), 0, maxOriginBytes),
		config.CheckLength("role", len(o.Role), 0, maxOriginBytes),
		config.CheckLength("address", len(o.Address), 0, maxOriginBytes),
		config.CheckLength("note", len(o.Note), 0, maxNoteBytes))
}

// Append appends the origin's encoding:
//
//	name string | role string | address string | note string
func (o *Origin) Append(b []byte) []byte {
	b = wire.AppendString(wire.AppendString(b, o.Name), o.Role)
	return wire.AppendString(wire.AppendString(b, o.Address), o.Note)
}

// ReadOrigin reads what Origin.Append wrote.
func ReadOrigin(r *wire.Reader) Origin {
	return Origin{
		Name: r.String("name", 0, maxOriginBytes), Role: r.String("role", 0, maxOriginBytes),
		Address: r.String("address", 0, maxOriginBytes), Note: r.String("note", 0, maxNoteBytes),
	}
}

// Bounds of the names of the files that a document comes from.
const (
	MaxFiles     = 16
	MaxFileBytes = 256
)

func checkFiles(files []string) error {
	if len(files) > MaxFiles {
		return fmt.Errorf("%d files, must be at most %d", len(files), MaxFiles)
	}
	for _, name := range files {
		if !utf8.ValidString(name) {
			return errors.New("the name of a file is not UTF-8")
		}
		if err := config.CheckLength("name of a file", len(name), 1, MaxFileBytes); err != nil {
			return err
		}
	}
	return nil
}

// appendFiles appends n uint | n × name string.
func appendFiles(b []byte, files []string) []byte {
	b = wire.AppendUints(b, uint64(len(files)))
	for _, name := range files {
		b = wire.AppendString(b, name)
	}
	return b
}

// files reads what appendFiles wrote; nil for none.
func (d *decoder) files() []string {
	return wire.List(d.Reader, "files", MaxFiles, func() string { return d.String("name of a file", 1, MaxFileBytes) })
}
