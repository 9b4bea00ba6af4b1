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

// Op identifies the operation of a Command.
type Op byte

// Operations. Their values are stored in the Raft log and must never be reused. The unexported ones appear only
// in the encoding.
const (
	// OpPut saves a draft, and also deploys it if Deploy is set.
	OpPut Op = 1
	// OpDeploy makes an API's draft live.
	OpDeploy Op = 2
	// OpDelete removes an API.
	OpDelete Op = 3
	// opIf prefixes a command that has a Precondition.
	opIf Op = 4
	// opBy prefixes a command that has an Origin.
	opBy Op = 5
	// opRollBack encodes an OpDeploy that names a Revision.
	opRollBack Op = 6
	// opFrom prefixes an OpPut that has Files.
	opFrom Op = 7
	// OpConsumers atomically imports many consumers. It requires feature level 6.
	OpConsumers Op = 8
	// OpMove and OpCarry move an API's consumers to a product. They require feature level 6.
	OpMove  Op = 9
	OpCarry Op = 10
	// OpKeep changes nothing, but makes a ChangeSet depend on its precondition. It requires feature level 9.
	OpKeep Op = 11
)

// Flags of OpPut.
const (
	flagDeploy    = 1 << 0
	flagMustBeNew = 1 << 1
)

// Command is one change to the catalog. Fields that the operation does not use must be zero.
type Command struct {
	Op Op
	// Draft is the draft that OpPut saves.
	Draft config.Draft
	// Deploy makes OpPut deploy the draft as well.
	Deploy bool
	// MustBeNew makes OpPut fail with ErrExists if the key is already in use.
	MustBeNew bool
	// Key names the API for every operation except OpPut.
	Key string
	// To names the target product of OpMove and OpCarry.
	To string
	// Consumers lists the changes of OpConsumers, sorted by ID.
	Consumers []ConsumerImport
	// Revision, if not 0, makes OpDeploy deploy that revision instead of the draft.
	Revision uint64
	// If is a precondition. The command fails with ErrPrecondition unless the API satisfies it.
	If Precondition
	// By records who requested the change. It requires feature level 3.
	By Origin
	// Files names the files that OpPut's document was built from, up to MaxFiles of them. It requires feature
	// level 6.
	Files []string
}

// IsPlain reports whether feature level 2 can represent the command. It ignores the origin, which can be
// dropped.
func (c *Command) IsPlain() bool { return c.Draft.IsPlain() && c.Revision == 0 }

// Put returns a command that saves d and optionally deploys it.
func Put(d config.Draft, deploy bool) Command { return Command{Op: OpPut, Draft: d, Deploy: deploy} }

// Deploy returns a command that makes an API's draft live.
func Deploy(key string) Command { return Command{Op: OpDeploy, Key: key} }

// RollBack returns a command that makes an earlier revision live.
func RollBack(key string, revision uint64) Command {
	return Command{Op: OpDeploy, Key: key, Revision: revision}
}

// Delete returns a command that removes an API.
func Delete(key string) Command { return Command{Op: OpDelete, Key: key} }

// Keep returns a command that only checks a precondition.
func Keep(key string, cond Precondition) Command { return Command{Op: OpKeep, Key: key, If: cond} }

// ImportConsumers returns a command that imports consumers into an API or product.
func ImportConsumers(key string, list []ConsumerImport) Command {
	return Command{Op: OpConsumers, Key: key, Consumers: list}
}

// Check returns an error if the command cannot be encoded. Call it before proposing a command, because an
// invalid one may be impossible to decode. A command that passes the check survives encoding and decoding
// unchanged. The draft of a parsed document always passes.
func (c *Command) Check() error {
	if err := cmp.Or(c.If.check(), c.By.Check(), checkFiles(c.Files)); err != nil {
		return err
	}

	isMove := c.Op == OpMove || c.Op == OpCarry
	switch {
	case c.Files != nil && c.Op != OpPut,
		c.Revision != 0 && c.Op != OpDeploy,
		c.Consumers != nil && c.Op != OpConsumers,
		(c.To != "") != isMove:
		return errUnused
	}

	switch c.Op {
	case OpPut:
		if c.Key != "" {
			return errUnused
		}
		return c.Draft.Check()
	case OpDeploy, OpDelete, OpKeep:
		return c.checkKeyWithoutDraft()
	case OpMove, OpCarry:
		return cmp.Or(c.checkKeyWithoutDraft(), config.CheckLength("product", len(c.To), 1, config.MaxKeyBytes))
	case OpConsumers:
		return cmp.Or(c.checkKeyWithoutDraft(), checkConsumerImports(c.Consumers))
	}
	return fmt.Errorf("unknown operation %d", c.Op)
}

// checkKeyWithoutDraft checks that the command has a valid Key, and none of OpPut's fields.
func (c *Command) checkKeyWithoutDraft() error {
	d := &c.Draft
	hasDocument := d.Key != "" || d.Name != "" || d.Endpoints != 0 || d.Document != nil || d.Size != 0
	hasSettings := d.Limits != nil || d.SingleUse != 0 || d.PublicURLs != nil || d.OnlyPublicURLs || d.Offer != nil
	if c.Deploy || c.MustBeNew || hasDocument || hasSettings {
		return errUnused
	}
	return config.CheckLength("key", len(c.Key), 1, config.MaxKeyBytes)
}

// Append appends the command's encoding to b. The caller is responsible for prefixing a version.
//
//	put       01 | flags byte (1: deploy, 2: must be new) | draft
//	deploy    02 | key string
//	delete    03 | key string
//	if        04 | precondition | from, put, deploy, delete or rollback
//	by        05 | origin | if, from, put, deploy, delete or rollback
//	rollback  06 | key string | revision uint
//	from      07 | n uint | n × name string | put
//	import    08 | key string | see appendConsumerImports
//	move      09 | key string | product string
//	carry     0a | key string | product string
//	keep      0b | key string
//
//	draft     key string | name string | endpoints uint | document | limits
//
// The prefixes and document compression are optional, so commands in older logs remain valid. See
// Precondition.append for precondition, and encoding.go for uint, string, document and limits.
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
	return appendLimits(b, c.Draft.Limits, c.Draft.SingleUse, c.Draft.PublicURLs, c.Draft.OnlyPublicURLs, c.Draft.Offer)
}

// DecodeCommand decodes the output of Append and rejects any other input. It does not retain b.
func DecodeCommand(b []byte) (Command, error) {
	d := decoder{wire.NewReader(b)}
	c := Command{Op: Op(d.Byte())}
	if c.Op == opBy {
		c.By = ReadOrigin(d.Reader)
		if c.By.IsZero() {
			d.Fail("empty origin")
		}
		c.Op = Op(d.Byte())
	}
	if c.Op == opIf {
		c.If = d.precondition()
		c.Op = Op(d.Byte())
	}
	if c.Op == opFrom {
		c.Files = d.files()
		if len(c.Files) == 0 {
			d.Fail("empty list of source files")
		}
		c.Op = Op(d.Byte())
		if c.Op != OpPut {
			d.Fail("files belong to operation %d, must be %d", c.Op, OpPut)
		}
	}

	switch c.Op {
	case OpPut:
		flags := d.Byte()
		if flags&^(flagDeploy|flagMustBeNew) != 0 {
			d.Fail("flags are %#x, only %#x are known", flags, flagDeploy|flagMustBeNew)
		}
		c.Deploy = flags&flagDeploy != 0
		c.MustBeNew = flags&flagMustBeNew != 0
		c.Draft.Key = d.String("key", 1, config.MaxKeyBytes)
		c.Draft.Name = d.String("name", 0, config.MaxNameBytes)
		c.Draft.Endpoints = int(d.Uint("endpoints", 0, config.MaxEndpoints))
		c.Draft.Document, c.Draft.Size = d.document()
		c.Draft.Limits, c.Draft.SingleUse, c.Draft.PublicURLs, c.Draft.OnlyPublicURLs, c.Draft.Offer = d.limits()
	case OpDeploy, OpDelete, OpKeep:
		c.Key = d.String("key", 1, config.MaxKeyBytes)
	case OpMove, OpCarry:
		c.Key = d.String("key", 1, config.MaxKeyBytes)
		c.To = d.String("product", 1, config.MaxKeyBytes)
	case OpConsumers:
		c.Key = d.String("key", 1, config.MaxKeyBytes)
		c.Consumers = d.consumerImports()
	case opRollBack:
		c.Op = OpDeploy
		c.Key = d.String("key", 1, config.MaxKeyBytes)
		c.Revision = d.Uint("revision", 1, math.MaxUint64)
	default:
		d.Fail("unknown operation %d", c.Op)
	}

	if err := d.Done(); err != nil {
		return Command{}, fmt.Errorf("catalog command: %w", err)
	}
	return c, nil
}

// MaxPreconditionSerials is the maximum number of serials in a Precondition.
const MaxPreconditionSerials = 64

// ErrPrecondition is returned for a command whose Precondition fails.
var ErrPrecondition = errors.New("the domain is not as the precondition says")

// Precondition makes a command conditional on the state of the API's draft, like If-Match in HTTP (RFC 9110,
// 13.1). If two administrators edit the same draft, only one of them succeeds. At most one field may be set,
// and the zero value always passes.
type Precondition struct {
	// Absent requires that the API does not exist.
	Absent bool
	// Present requires that the API exists.
	Present bool
	// Serials requires the draft to have one of these serials, which must be in ascending order.
	Serials []uint64
}

// IsZero reports whether p requires nothing.
func (p *Precondition) IsZero() bool { return !p.Absent && !p.Present && len(p.Serials) == 0 }

// Holds reports whether a draft with the given serial satisfies p. Serial 0 means that the API does not exist.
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

// Encoded kinds of Precondition.
const (
	preconditionAbsent  = 0
	preconditionPresent = 1
	preconditionSerials = 2
)

// append appends the encoding of a non-zero precondition.
//
//	precondition  00 (absent) | 01 (present) | 02 n uint | n × serial uint
func (p *Precondition) append(b []byte) []byte {
	switch {
	case p.Absent:
		return append(b, preconditionAbsent)
	case p.Present:
		return append(b, preconditionPresent)
	}
	b = wire.AppendUints(append(b, preconditionSerials), uint64(len(p.Serials)))
	for _, serial := range p.Serials {
		b = wire.AppendUints(b, serial)
	}
	return b
}

func (d *decoder) precondition() Precondition {
	switch kind := d.Byte(); kind {
	case preconditionAbsent:
		return Precondition{Absent: true}
	case preconditionPresent:
		return Precondition{Present: true}
	case preconditionSerials:
		var p Precondition
		minSerial := uint64(1)
		for range d.Uint("number of serials", 1, MaxPreconditionSerials) {
			serial := d.Uint("serial", minSerial, math.MaxUint64-1)
			p.Serials = append(p.Serials, serial)
			minSerial = serial + 1
		}
		return p
	default:
		d.Fail("the precondition is of kind %d, must be 0 to 2", kind)
	}
	return Precondition{}
}

// check returns an error if the precondition cannot be encoded.
func (p *Precondition) check() error {
	kinds := 0
	for _, set := range []bool{p.Absent, p.Present, len(p.Serials) > 0} {
		if set {
			kinds++
		}
	}

	switch {
	case kinds > 1:
		return errors.New("the precondition combines several kinds")
	case len(p.Serials) > MaxPreconditionSerials:
		return fmt.Errorf("%d serials, but the limit is %d", len(p.Serials), MaxPreconditionSerials)
	}

	minSerial := uint64(1)
	for _, serial := range p.Serials {
		if serial < minSerial || serial == math.MaxUint64 {
			return errors.New("the precondition's serials must be positive and ascending")
		}
		minSerial = serial + 1
	}
	return nil
}

// MaxNoteRunes limits the length of a change note, in characters.
const MaxNoteRunes = 1000

// Origin records who requested a change, and why.
type Origin struct {
	// Name and Role come from the admin token, and are empty without one. Address is the client's address.
	Name, Role, Address string
	// Note is the administrator's description of the change, up to MaxNoteRunes long.
	Note string
}

// IsZero reports whether the origin is unknown.
func (o *Origin) IsZero() bool { return *o == Origin{} }

const (
	maxOriginBytes = 128
	maxNoteBytes   = 4 * MaxNoteRunes
)

// Check returns an error if the origin cannot be encoded.
func (o *Origin) Check() error {
	var note error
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

// ReadOrigin decodes the output of Origin.Append.
func ReadOrigin(r *wire.Reader) Origin {
	return Origin{
		Name:    r.String("name", 0, maxOriginBytes),
		Role:    r.String("role", 0, maxOriginBytes),
		Address: r.String("address", 0, maxOriginBytes),
		Note:    r.String("note", 0, maxNoteBytes),
	}
}

// Limits on Command.Files.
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

// appendFiles appends a list of file names:
//
//	n uint | n × name string
func appendFiles(b []byte, files []string) []byte {
	b = wire.AppendUints(b, uint64(len(files)))
	for _, name := range files {
		b = wire.AppendString(b, name)
	}
	return b
}

// files decodes the output of appendFiles. It returns nil for an empty list.
func (d *decoder) files() []string {
	return wire.List(d.Reader, "files", MaxFiles, func() string { return d.String("name of a file", 1, MaxFileBytes) })
}
