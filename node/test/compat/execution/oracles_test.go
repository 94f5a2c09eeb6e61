package execution

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// loader responds to a number with that many bytes, and to any other request with the request itself.
type loader struct{}

func (loader) Fetch(_ context.Context, _ json.RawMessage, request string) ([]byte, error) {
	if n, err := strconv.Atoi(request); err == nil {
		return []byte(text(n)), nil
	}
	return []byte(request), nil
}

func (loader) CheckResponse(r chain.Reader, _ string, response []byte) error {
	switch string(response) {
	case "invalid":
		return fail(nil)
	case "open": // valid until the key "closed" is set
		if _, closed, err := r.Get([]byte("closed")); closed || err != nil {
			return cmp.Or(err, fail(nil))
		}
	case "expensive":
		for range 5 {
			if _, _, err := r.Get([]byte("absent")); err != nil {
				return err
			}
		}
	}
	return nil
}

func load(request string) handler {
	return func(ctx *chain.Context) error {
		_, err := ctx.Load(request)
		return err
	}
}

// loadMany returns a handler that makes n different oracle requests.
func loadMany(n int) handler {
	var steps []handler
	for i := range n {
		steps = append(steps, load(strconv.Itoa(i)))
	}
	return all(steps...)
}

func oracleCases(tr *transcript) {
	tr.check("application without a Loader", newChain(tr.t, newGenesis()).run(load("price")))

	c := newChain(tr.t, newGenesis(), chain.App{Version: "1", Loader: loader{}})
	run := func(name string, steps ...handler) { tr.check(name, c.run(all(steps...))) }
	observePrice := func(ctx *chain.Context) error {
		response, err := ctx.Load("price")
		if err != nil {
			return err
		}
		return observe(ctx, response)
	}
	run("one request", observePrice)
	run("one request twice", load("price"), observePrice)
	run("request in a Try that is rolled back", ignoring(try(observePrice, reject)))
	run("empty request", load(""))
	run("request with invalid UTF-8", load("\xff"))
	run("invalid response", load("invalid"))
	run("invalid response is ignored", ignoring(load("invalid")), ignoring(load("price")))
	run("invalid response is ignored in Try", ignoring(try(load("invalid"))))
	run("response becomes invalid after the request", load("open"), set("closed", 1))
	run("response becomes invalid between two requests", load("open"), set("closed", 1), load("open"))
	tr.check("request in OnAdmit", newChain(tr.t, newGenesis(), chain.App{Version: "1", Loader: loader{}, Handlers: chain.Handlers{
		chain.OnAdmit(func(ctx *chain.Context, _ chain.TxInfo) error { return observePrice(ctx) }),
	}}).send(alice, noop))
	tr.check("event after oracle responses", c.build(c.tx(alice, c.message("a", observePrice)), c.tx(bob, c.message("b", emit("note", 50)))))
	tr.limit("request of %d bytes", 2048, func(n int) outcome { return c.run(load(text(n))) })
	tr.limit("response of %d bytes", 65_536, func(n int) outcome { return c.run(load(strconv.Itoa(n))) })
	tr.limit("%d requests", 8, func(n int) outcome { return c.run(loadMany(n)) })

	response := func(request, data string) string {
		return fmt.Sprintf(`{"request":%q,"response":%q}`, request, base64.StdEncoding.EncodeToString([]byte(data)))
	}
	message := func(tx *block.Tx, responses string) string {
		return fmt.Sprintf(`{"type":"oracle_responses","tx":"%s","responses":[%s]}`, tx.Hash(), responses)
	}
	tx, other := c.tx(alice, c.message("price", observePrice)), c.tx(bob, noop)
	price := response("price", "20")
	valid := c.tx(processor, message(tx, price))
	with := func(responses string) outcome { return c.forge(tx, c.tx(processor, message(tx, responses))) }
	tr.check("block with the response", c.forge(tx, valid))
	tr.check("block without responses", c.forge(tx))
	tr.check("block with only responses", c.forge(valid))
	tr.check("block with the responses twice", c.forge(tx, valid, valid))
	tr.check("block with the responses too late", c.forge(tx, other, valid))
	tr.check("block with responses from another account", c.forge(tx, c.tx(bob, message(tx, price))))
	tr.check("block with cosigned responses", c.forge(tx, cosign(c.tx(processor, message(tx, price)), bob)))
	tr.check("block with responses for another transaction", c.forge(tx, c.tx(processor, message(other, price))))
	tr.check("block with an empty list of responses", c.forge(other, c.tx(processor, message(other, ""))))
	tr.check("block with an unused response", with(price+","+response("other", "1")))
	tr.check("block with an invalid response", with(response("price", "invalid")))
	tr.check("block with a response that is not base64", with(`{"request":"price","response":"MjA"}`))
	tr.limit("block with a response of %d bytes", 65_536, func(n int) outcome { return with(response("price", text(n))) })
	tr.limit("block with %d responses", 8, func(n int) outcome {
		tx, responses := c.tx(alice, c.message("many", loadMany(n))), response("0", "")
		for i := 1; i < n; i++ {
			responses += "," + response(strconv.Itoa(i), "")
		}
		return c.forge(tx, c.tx(processor, message(tx, responses)))
	})
}
