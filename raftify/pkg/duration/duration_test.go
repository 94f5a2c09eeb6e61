package duration

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

const day = 24 * time.Hour

func TestParse(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "150ms": 150 * time.Millisecond, "168h": 7 * day,
		"0d": 0, "7d": 7 * day, "1.5d": 36 * time.Hour, ".1d": day / 10, "106751d": 106751 * day,
		"1d12h": 36 * time.Hour, "-1d12h": -36 * time.Hour, "+2d1ns": 2*day + time.Nanosecond,
		"1w": 7 * day, "2 weeks": 14 * day, "1w2d3h": 9*day + 3*time.Hour, "7days": 7 * day, " 1 day\r\n": day,
	} {
		if got, err := Parse(text); got != want || err != nil {
			t.Errorf("Parse(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
	const overflow = "106752d"
	for _, text := range []string{"", "7", "d", ".d", "6M", "7ds", "1 30m", "1d2", "1d-1h", "1y", "off", overflow} {
		if got, err := Parse(text); err == nil || !strings.Contains(err.Error(), strconv.Quote(text)) {
			t.Errorf("Parse(%q) = %v, %v; want an error that quotes the input", text, got, err)
		}
	}
}

func TestParseOptional(t *testing.T) {
	for text, want := range map[string]time.Duration{"off": 0, "no": 0, "false": 0, "False": 0, "7d": 7 * day} {
		if got, err := ParseOptional(text); got != want || err != nil {
			t.Errorf("ParseOptional(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"on", "true"} {
		if got, err := ParseOptional(text); err == nil {
			t.Errorf("ParseOptional(%q) = %v; want an error", text, got)
		}
	}
}

func TestFlag(t *testing.T) {
	var d time.Duration
	value := Flag(&d, time.Minute)
	if err := value.Set("soon"); err == nil || d != time.Minute {
		t.Errorf("after an invalid argument: %v, %v; want the default and an error", d, err)
	}
	if err := value.Set("2d"); err != nil || d != 2*day {
		t.Errorf("after 2d: %v, %v", d, err)
	}
}
