// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.39;

/// Receives payments in the ways that an attacker might try.
contract Receiver {
    uint256 public constant ACCEPTS = 0;
    uint256 public constant CALLS = 1; // calls target with data, then accepts
    uint256 public constant BURNS_GAS = 2;
    uint256 public constant RETURNS_MUCH = 3; // as the reason of a revert
    uint256 public constant NEEDS_GAS = 4; // accepts with at least `gasNeeded`, and refuses with less

    uint256 private mode;
    address private target;
    bytes private data;
    uint256 private gasNeeded;
    bytes private result; // of the last call; never empty, since new state costs more

    function set(uint256 mode_, address target_, bytes calldata data_, uint256 gasNeeded_) external {
        (mode, target, data, gasNeeded, result) = (mode_, target_, data_, gasNeeded_, "none");
    }

    /// Calls from this contract, with the ether that arrives.
    function run(address to, bytes calldata what) external payable {
        (bool ok, bytes memory answer) = to.call{value: msg.value}(what);
        require(ok, string(answer));
    }

    /// Makes a call once for each wei that arrives.
    function repeat(address to, bytes calldata what) external payable {
        for (uint256 i = 0; i < msg.value; i++) {
            (bool ok,) = to.call{value: 1}(what);
            require(ok);
        }
    }

    function tokensReceived() external {
        _receive();
    }

    receive() external payable {
        _receive();
    }

    function _receive() private {
        if (mode == CALLS) {
            (, result) = target.call(data);
        } else if (mode == BURNS_GAS) {
            while (true) {}
        } else if (mode == RETURNS_MUCH) {
            assembly {
                revert(0, 250000)
            }
        } else if (mode == NEEDS_GAS) {
            require(gasleft() >= gasNeeded, "too little gas");
        }
    }
}
