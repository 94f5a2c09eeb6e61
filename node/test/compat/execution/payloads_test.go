package execution

import (
	"fmt"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// typedMessage has a field of each kind that a message can contain.
type typedMessage struct {
	String  string          `json:"string,omitzero"`
	Bool    bool            `json:"bool,omitzero"`
	Uint8   uint8           `json:"uint8,omitzero"`
	Uint64  uint64          `json:"uint64,omitzero"`
	Int8    int8            `json:"int8,omitzero"`
	Key     chain.PublicKey `json:"key,omitzero"`
	Amount  chain.Amount    `json:"amount,omitzero"`
	Time    time.Time       `json:"time,omitzero"`
	List    []int           `json:"list,omitzero"`
	Amounts []chain.Amount  `json:"amounts,omitzero"`
	Object  struct {
		Required int `json:"required"`
	} `json:"object,omitzero"`
	Nested [][][][][][][][][][][][][][][]int `json:"nested,omitzero"`
}

// wideMessage has 64 optional fields.
type wideMessage struct {
	F0, F1, F2, F3, F4, F5, F6, F7, F8, F9, F10, F11, F12, F13, F14, F15           int `json:",omitzero"`
	F16, F17, F18, F19, F20, F21, F22, F23, F24, F25, F26, F27, F28, F29, F30, F31 int `json:",omitzero"`
	F32, F33, F34, F35, F36, F37, F38, F39, F40, F41, F42, F43, F44, F45, F46, F47 int `json:",omitzero"`
	F48, F49, F50, F51, F52, F53, F54, F55, F56, F57, F58, F59, F60, F61, F62, F63 int `json:",omitzero"`
}

const (
	maxAmount      = "115792089237316195423570985008687907853269984665640564039457584007913129639935" // 2^256-1
	tooLargeAmount = "115792089237316195423570985008687907853269984665640564039457584007913129639936"
)

func payloadCases(tr *transcript) {
	c := newChain(tr.t, newGenesis(), chain.App{Version: "1", Handlers: chain.Handlers{
		chain.On("typed", func(ctx *chain.Context, m typedMessage) error { return observe(ctx, m) }),
		chain.On("wide", func(*chain.Context, wideMessage) error { return nil }),
		chain.OnTime("tick", func(*chain.Context, struct{}) error { return nil }),
	}})
	envelopeCases(tr, c)
	fieldCases(tr, c)
	payloadLimitCases(tr, c)
}

func envelopeCases(tr *transcript, c testChain) {
	plain := c.payload(alice, "", noop)
	edit := func(name, from, to string) {
		tr.check(name, c.build(alice.sign(strings.Replace(plain, from, to, 1))))
	}
	add := func(name, fields string) { tr.check(name, c.sendWith(alice, fields, noop)) }

	tr.check("plain payload", c.build(alice.sign(plain)))
	tr.check("signature by another key", c.build(bob.sign(plain)))
	tr.check("no signature", c.build(&block.Tx{Payload: []byte(plain)}))
	tr.check("empty payload", c.build(alice.sign("")))
	tr.check("payload in a list", c.build(alice.sign("["+plain+"]")))
	tr.check("trailing data", c.build(alice.sign(plain+"{}")))
	tr.check("truncated payload", c.build(alice.sign(plain[:len(plain)-1])))
	tr.check("unterminated string", c.build(alice.sign(plain[:15])))
	tr.check("surrounding whitespace", c.build(alice.sign(" \t"+plain+"\r\n")))
	tr.check("form feed as whitespace", c.build(alice.sign("\f"+plain)))
	tr.check("byte order mark", c.build(alice.sign("\ufeff"+plain)))
	edit("another chain_id", `"frozen"`, `"Frozen"`)
	edit("no chain_id", `"chain_id":"frozen",`, "")
	edit("no colon", `"nonce":`, `"nonce" `)
	edit("no nonce", `"nonce":0,`, "")
	edit("escaped field name", `"nonce"`, `"n\u006fnce"`)
	edit("field name in upper case", `"nonce"`, `"Nonce"`)
	edit("public_key in upper case", alice.id.String(), strings.ToUpper(alice.id.String()))
	edit("public_key with 0x", alice.id.String(), "0x"+alice.id.String())
	edit("unsafe public_key", alice.id.String(), unsafeKey.String())
	for _, nonce := range []string{`1`, `"0"`, `00`, `-0`, `0.0`, `0e0`, `null`, `18446744073709551614`, `18446744073709551615`} {
		edit("nonce "+nonce, `"nonce":0`, `"nonce":`+nonce)
	}
	for _, messages := range []string{
		`null`, `[]`, `[1]`, `[{}]`, `[{"type":"unknown"}]`, `[{"type":"tick"}]`, `[{"type":"noop","extra":1}]`,
		`[{"type":"noop"},]`, `[{"type":"noop","type":"noop"}]`, `[{"type":"call"}]`, noop,
	} {
		edit("messages "+messages, "["+noop+"]", messages)
	}
	add("unknown field", `,"extra":1`)
	add("duplicate field", `,"nonce":0`)
	add("duplicate field after unescaping", `,"n\u006fnce":0`)
	add("trailing comma", `,`)
	add("genesis of this chain", fmt.Sprintf(`,"genesis":"%s"`, c.genesis))
	add("genesis of another chain", fmt.Sprintf(`,"genesis":"%s"`, block.Hash{1}))
	add("genesis that is not a hash", `,"genesis":"00"`)
	add("empty salt", `,"salt":""`)
	add("salt that is a number", `,"salt":1`)
	add("empty idempotency_key", `,"idempotency_key":""`)
}

func fieldCases(tr *transcript, c testChain) {
	send := func(field string) outcome { return c.send(alice, `{"type":"typed",`+field+`}`) }
	for _, field := range []string{
		`"string":"é\u00e9\ud83d\ude00\"\\\/\b\f\n\r\t\u0000"`, `"string":"\ud83d"`, `"string":"\ude00"`, `"string":"\x41"`,
		`"string":"\u00g0"`, `"string":null`, `"string":1`,
		`"bool":true`, `"bool":false`, `"bool":1`, `"bool":"true"`, `"bool":True`,
		`"uint8":255`, `"uint8":256`, `"uint8":-1`, `"uint8":1.0`, `"uint8":1e1`, `"uint8":01`, `"uint8":+1`, `"uint8":"1"`,
		`"uint64":18446744073709551615`, `"uint64":18446744073709551616`,
		`"int8":127`, `"int8":128`, `"int8":-128`, `"int8":-129`, `"int8":-0`,
		`"amount":"0"`, `"amount":""`, `"amount":"01"`, `"amount":"+1"`, `"amount":"-1"`, `"amount":"1.0"`,
		`"amount":"0x1"`, `"amount":"1_0"`, `"amount":1`, `"amounts":["1"]`, `"amounts":["0"]`,
		`"time":"2026-01-02T03:04:05.5+02:00"`, `"time":"2026-02-30T00:00:00Z"`, `"time":"2026-01-02"`,
		`"list":[]`, `"list":null`, `"list":[1,-2]`, `"list":[1,"2"]`, `"list":[null]`, `"list":[1.5]`,
		`"object":{"required":1}`, `"object":{}`, `"object":null`, `"object":{"required":1,"extra":1}`,
		`"object":{"required":1,"required":1}`, `"String":""`,
	} {
		tr.check("field "+field, send(field))
	}
	tr.check("digest of every kind of value", c.sendWith(alice, `,"idempotency_key":"a"`,
		`{"type":"typed","list":null,"bool":true,"int8":-1,"amounts":["2","1"],"object":{"required":0}}`))
	tr.check("string with invalid UTF-8", send("\"string\":\"\xff\""))
	tr.check("string with a raw line feed", send("\"string\":\"\n\""))
	tr.check("amount of 2^256-1", send(`"amount":"`+maxAmount+`"`))
	tr.check("amount of 2^256", send(`"amount":"`+tooLargeAmount+`"`))
	key := func(hex string) outcome { return send(`"key":"` + hex + `"`) }
	tr.check("key on the curve", key(bob.id.String()))
	tr.check("key off the curve", key(offCurveKey.String()))
	tr.check("key of small order", key(unsafeKey.String()))
	for _, k := range []struct{ name, start, end, endWithSign string }{
		{"order 1", "01" + strings.Repeat("00", 30), "00", "80"},
		{"order 2", "ec" + strings.Repeat("ff", 30), "7f", "ff"},
		{"order 4", strings.Repeat("00", 31), "00", "80"},
		{"order 8", "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc", "05", "85"},
		{"order 8 with the other y", "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac03", "7a", "fa"},
		{"y = 2^255-19", "ed" + strings.Repeat("ff", 30), "7f", "ff"},
	} {
		tr.check("key of "+k.name, key(k.start+k.end))
		tr.check("key of "+k.name+", sign bit set", key(k.start+k.endWithSign))
	}
	tr.check("key with a non-canonical encoding", key("f0"+strings.Repeat("ff", 30)+"7f"))
	tr.check("key of 31 bytes", key(bob.id.String()[2:]))
}

func payloadLimitCases(tr *transcript, c testChain) {
	typed := func(field string) string { return `{"type":"typed",` + field + `}` }
	tr.limit("payload of %d bytes", 1_048_576, func(n int) outcome {
		empty := c.payload(alice, "", typed(`"string":""`))
		return c.send(alice, typed(`"string":"`+text(n-len(empty))+`"`))
	})
	tr.limit("%d messages", 64, func(n int) outcome { return c.send(alice, list(noop, n)) })
	tr.limit("%d JSON values", 16_384, func(n int) outcome {
		const others = 8 // the payload, its four fields, the message, and its two fields
		return c.send(alice, typed(`"list":[`+list("1", n-others)+`]`))
	})
	tr.limit("%d levels of nesting", 16, func(n int) outcome {
		const others = 3 // the payload, the list of messages, and the message
		return c.send(alice, typed(`"nested":`+strings.Repeat("[", n-others)+strings.Repeat("]", n-others)))
	})
	tr.limit("object with %d fields", 64, func(n int) outcome {
		fields := []string{`"type":"wide"`}
		for i := range n - 1 {
			fields = append(fields, fmt.Sprintf(`"F%d":1`, i))
		}
		return c.send(alice, "{"+strings.Join(fields, ",")+"}")
	})
	tr.limit("salt of %d bytes", 128, func(n int) outcome { return c.sendWith(alice, `,"salt":"`+text(n)+`"`, noop) })
	tr.limit("salt of %d escaped bytes", 128, func(n int) outcome {
		return c.sendWith(alice, `,"salt":"`+strings.Repeat(`\n`, n)+`"`, noop)
	})
	tr.limit("idempotency_key of %d bytes", 64, func(n int) outcome {
		return c.sendWith(alice, `,"idempotency_key":"é`+text(n-len("é"))+`"`, noop)
	})

	// padded returns a payload of 500 bytes that starts its string with prefix, and adds spaces to it.
	padded := func(prefix string, spaces int) outcome {
		short := c.payload(alice, "", typed(`"string":"`+prefix+`"`))
		payload := c.payload(alice, "", typed(`"string":"`+prefix+text(500-len(short))+`"`))
		return c.build(alice.sign(payload + strings.Repeat(" ", spaces)))
	}
	tr.limit("500 bytes and %d spaces", 500, func(n int) outcome { return padded("", n) })
	tr.limit("500 bytes with an escaped letter and %d spaces", 490, func(n int) outcome { return padded(`\u0041`, n) })
	tr.limit("500 bytes with an escaped digit and %d spaces", 490, func(n int) outcome { return padded(`\u0031`, n) })
	tr.limit("500 bytes with an escaped < and %d spaces", 500, func(n int) outcome { return padded(`\u003c`, n) })
}
