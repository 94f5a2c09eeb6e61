package chain

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// schedule is a line of crontab in UTC. Its meaning is a rule of the chain, so no library defines it. Each field is a
// set of numbers, as bits.
type schedule struct {
	minutes, hours, days, months, weekdays uint64
	// eitherDay means that days and weekdays are both restricted. Then one of them has to match, as in cron.
	eitherDay bool
}

func parseSchedule(spec string) (*schedule, error) {
	fields := strings.Fields(spec)
	if len(fields) != 5 {
		return nil, errors.New("it needs 5 fields: minute, hour, day of the month, month, day of the week")
	}
	s := &schedule{eitherDay: fields[2][0] != '*' && fields[4][0] != '*'}
	for i, f := range []struct {
		set         *uint64
		least, most int
	}{{&s.minutes, 0, 59}, {&s.hours, 0, 23}, {&s.days, 1, 31}, {&s.months, 1, 12}, {&s.weekdays, 0, 7}} {
		for part := range strings.SplitSeq(fields[i], ",") {
			set, ok := parseNumbers(part, f.least, f.most)
			if !ok {
				return nil, fmt.Errorf("%q is not *, N, N-M, */STEP or N-M/STEP with numbers from %d to %d", part,
					f.least, f.most)
			}
			*f.set |= set
		}
	}
	s.weekdays |= s.weekdays >> 7 // 0 and 7 are Sunday
	if s.next(0) == 0 {
		return nil, errors.New("no day matches it")
	}
	return s, nil
}

// parseNumbers returns the set that one part of a field names.
func parseNumbers(part string, least, most int) (set uint64, ok bool) {
	ok = true
	number := func(text string, least int) int {
		n, err := strconv.ParseUint(text, 10, 8)
		ok = ok && err == nil && int(n) >= least && int(n) <= most
		return int(n)
	}
	span, stepText, hasStep := strings.Cut(part, "/")
	from := least
	to := most
	step := 1
	if hasStep {
		step = number(stepText, 1)
	}
	if first, last, isSpan := strings.Cut(span, "-"); isSpan {
		from = number(first, least)
		to = number(last, from)
	} else if span != "*" {
		from = number(span, least)
		to = from
		ok = ok && !hasStep
	}
	for n := from; ok && n <= to; n += step {
		set |= 1 << n
	}
	return set, ok
}

// next returns the first time of the schedule after a time, both in Unix milliseconds. It returns 0 if there is none.
func (s *schedule) next(afterMs int64) int64 {
	const longestGap = 41 // years between two 29 Februaries with the same day of the week
	t := time.UnixMilli(afterMs).UTC().Truncate(time.Minute).Add(time.Minute)
	for end := t.AddDate(longestGap, 0, 0); t.Before(end); {
		switch {
		case !s.hasDay(t):
			t = t.Truncate(24 * time.Hour).Add(24 * time.Hour)
		case s.hours&(1<<t.Hour()) == 0:
			t = t.Truncate(time.Hour).Add(time.Hour)
		case s.minutes&(1<<t.Minute()) == 0:
			t = t.Add(time.Minute)
		default:
			return t.UnixMilli()
		}
	}
	return 0
}

func (s *schedule) hasDay(t time.Time) bool {
	day, weekday := s.days&(1<<t.Day()) != 0, s.weekdays&(1<<t.Weekday()) != 0
	return s.months&(1<<t.Month()) != 0 && (day && weekday || s.eitherDay && (day || weekday))
}
