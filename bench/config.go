package bench

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"
)

// Defaults and bounds for Config.
const (
	DefaultWarmup = time.Second
	DefaultSlice  = time.Second
	DefaultSlices = 5
	DefaultRounds = 3
	MaxWarmup     = time.Hour
	MinSlice      = 10 * time.Millisecond // the resolution of CPU time
	MaxSlice      = time.Hour
	MaxSlices     = 1000
)

// Config configures a benchmark run. When a value is out of range, Validate names the flag that sets it.
type Config struct {
	// Scenarios names the scenarios to run. If it is empty, all of them run.
	Scenarios []string
	// Short leaves out the extra scenarios, unless Scenarios names them.
	Short bool
	// Binary is the path of the tollgate executable to measure.
	Binary string
	// Dir is an existing directory for data and logs, which are removed after the run. It defaults to the
	// system's temporary directory.
	Dir string
	// Connections (up to MaxConnections) and Rate (up to MaxRate) override the values in each scenario. An
	// override is ignored if it is 0, or if the scenario varies that value. Rate does not affect closed-loop
	// scenarios.
	Connections int
	Rate        float64
	// Warmup (0 to MaxWarmup) is how long the load runs before measurement starts. The measurement is divided
	// into intervals. Slices (1 to MaxSlices) is their number, and Slice (MinSlice to MaxSlice) is their
	// length.
	Warmup, Slice time.Duration
	Slices        int
	// Rounds (1 to MaxSlices) is how many turns each result gets if it is compared with others. The rounds share
	// the slices, so there are at most as many rounds as slices. Each has its own warm-up.
	Rounds int
	// Peers makes the run also measure the other gateways that are installed, in whichever selected scenarios
	// apply to them.
	Peers bool
	// Command is the command line to record in the report.
	Command string
	// Progress receives progress messages. Set Terminal if Progress is a terminal, so that lines can be
	// overwritten.
	Progress io.Writer
	Terminal bool
}

// Validate reports all invalid settings in one error.
func (c *Config) Validate() error {
	var errs []error
	failf := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	for i, name := range c.Scenarios {
		if _, ok := scenarioNamed(name); !ok {
			failf("unknown scenario %q: must be one of %s", name, strings.Join(scenarioNames(), ", "))
		}
		if slices.Contains(c.Scenarios[:i], name) {
			failf("scenario %q is given twice", name)
		}
	}

	if c.Dir != "" {
		if info, err := os.Stat(c.Dir); err != nil {
			failf("--dir: %w", err)
		} else if !info.IsDir() {
			failf("--dir %s: must be a directory", c.Dir)
		}
	}

	if c.Connections < 0 || c.Connections > MaxConnections {
		failf("--connections %d: must be 1 to %d", c.Connections, MaxConnections)
	}
	if !(c.Rate >= 0 && c.Rate <= MaxRate) {
		failf("--rate %v: must be above 0 and at most %v requests per second", c.Rate, MaxRate)
	}
	if c.Warmup < 0 || c.Warmup > MaxWarmup {
		failf("--warmup %v: must be 0 to %v", c.Warmup, MaxWarmup)
	}
	if c.Slice < MinSlice || c.Slice > MaxSlice {
		failf("--slice %v: must be %v to %v", c.Slice, MinSlice, MaxSlice)
	}
	if c.Slices < 1 || c.Slices > MaxSlices {
		failf("--slices %d: must be 1 to %d", c.Slices, MaxSlices)
	}
	if c.Rounds < 1 || c.Rounds > MaxSlices {
		failf("--rounds %d: must be 1 to %d", c.Rounds, MaxSlices)
	}

	return errors.Join(errs...)
}

// Listed describes a scenario that the user can select.
type Listed struct {
	Name    string `json:"name"`
	Summary string `json:"summary"`
	// Points lists the names of the scenario's results.
	Points []string `json:"points"`
}

// List returns the selected scenarios in the order of their results.
func (c *Config) List() ([]Listed, error) {
	points, err := c.points()
	if err != nil {
		return nil, err
	}

	list := []Listed{}
	for i := range points {
		p := &points[i]
		if len(list) == 0 || list[len(list)-1].Name != p.scenario {
			s, _ := scenarioNamed(p.scenario)
			list = append(list, Listed{Name: s.Name, Summary: s.Summary})
		}
		last := &list[len(list)-1]
		last.Points = append(last.Points, p.name())
	}
	return list, nil
}

func scenarioNames() []string {
	names := make([]string, len(Scenarios))
	for i := range Scenarios {
		names[i] = Scenarios[i].Name
	}
	return names
}

func scenarioNamed(name string) (*Scenario, bool) {
	for i := range Scenarios {
		if Scenarios[i].Name == name {
			return &Scenarios[i], true
		}
	}
	return nil, false
}

// selects reports whether the run includes a scenario.
func (c *Config) selects(s *Scenario) bool {
	if len(c.Scenarios) > 0 {
		return slices.Contains(c.Scenarios, s.Name)
	}
	return !c.Short || !s.Extra
}

// points returns the points to measure, in the order of Scenarios.
func (c *Config) points() ([]point, error) {
	var list []point
	for i := range Scenarios {
		s := &Scenarios[i]
		if !c.selects(s) {
			continue
		}

		points, err := s.points()
		if err != nil {
			return nil, err
		}
		for _, p := range points {
			if c.Connections > 0 && s.Vary.Field != VaryConnections {
				p.Connections = c.Connections
			}
			if c.Rate > 0 && p.Rate > 0 && s.Vary.Field != VaryRate {
				p.Rate = c.Rate
			}
			list = append(list, p)
		}
	}
	return list, nil
}

// slicesOf returns the number of slices to measure for p.
func (c *Config) slicesOf(p *point) int { return max(c.Slices, p.Slices) }

// warmupOf returns the warm-up time for p.
func (c *Config) warmupOf(p *point) time.Duration {
	if p.Cold {
		return 0
	}
	return c.Warmup
}

// loadTime returns the duration of p's load, including warm-up.
func (c *Config) loadTime(p *point) time.Duration {
	return c.warmupOf(p) + time.Duration(c.slicesOf(p))*c.Slice
}
