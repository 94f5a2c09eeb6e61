// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.39;

/// An ERC-20 token with the habits of real ones, one for each mode.
contract Token {
    uint256 public constant RETURNS_NOTHING = 1;
    uint256 public constant TAKES_A_TENTH = 2;
    uint256 public constant RETURNS_FALSE = 3;
    uint256 public constant CALLS_RECEIVER = 4; // as ERC-777 does
    uint256 public constant MOVES_AND_RETURNS_FALSE = 5;

    uint256 private immutable mode;
    address public blocked; // cannot receive
    mapping(address => uint256) public balanceOf;
    mapping(address => mapping(address => uint256)) public allowance;
    uint256 private cost; // further gas of a transfer, as after an upgrade of the token or a hard fork

    constructor(uint256 mode_, address[] memory owners, uint256 amount) {
        mode = mode_;
        for (uint256 i = 0; i < owners.length; i++) balanceOf[owners[i]] = amount;
    }

    function approve(address spender, uint256 amount) external returns (bool) {
        allowance[msg.sender][spender] = amount;
        return true;
    }

    function setBlocked(address a) external {
        blocked = a;
    }

    function setCost(uint256 gas) external {
        cost = gas;
    }

    function transfer(address to, uint256 amount) external {
        _move(msg.sender, to, amount);
    }

    function transferFrom(address from, address to, uint256 amount) external {
        allowance[from][msg.sender] -= amount;
        _move(from, to, amount);
    }

    function _move(address from, address to, uint256 amount) private {
        require(to != blocked, "blocked");
        for (uint256 start = gasleft(); start - gasleft() < cost;) {}
        if (mode != RETURNS_FALSE) {
            balanceOf[from] -= amount;
            balanceOf[to] += mode == TAKES_A_TENTH ? amount - amount / 10 : amount;
        }
        if (mode == CALLS_RECEIVER && to.code.length > 0) {
            (bool ok,) = to.call(abi.encodeWithSignature("tokensReceived()"));
            ok;
        }
        if (mode == RETURNS_NOTHING) return;
        bool result = mode != RETURNS_FALSE && mode != MOVES_AND_RETURNS_FALSE;
        assembly {
            mstore(0, result)
            return(0, 32)
        }
    }
}
