package consumercsv

import (
	"strings"
	"testing"
)

func TestStatusHeaderVariants(t *testing.T) {
	for _, table := range []string{"id,Suspended (Y/N)\nkim,Y", "id,disabled_flag\nkim,1", "id,Active (yes/no)\nkim,no"} {
		if l, err := Read(table, false); err != nil || l.Rows[0].Suspended == nil || !*l.Rows[0].Suspended {
			t.Errorf("%q does not suspend the consumer: %v", table, err)
		}
	}
	for _, table := range []string{"id,Billing Status\nkim,suspended", "id,Blocked by admin\nkim,true"} {
		if l, err := Read(table, false); err != nil || !strings.Contains(strings.Join(l.Warnings, "\n"), "suspends no consumer") {
			t.Errorf("%q gives no warning: %v", table, err)
		}
	}
}
