// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.39;

interface IERC20 {
    function balanceOf(address) external view returns (uint256);
}

/// Holds the assets of one baton chain. It pays only withdrawals that the chain's processor and a quorum of its approvers signed.
///
/// The contract has no owner and cannot be upgraded. Two of the three groups (processor, listeners, approvers) can replace all keys.
/// They can therefore also spend the assets, but only after a delay: new keys and payments above a limit wait for it.
///
/// Three groups outrank two. Nobody ends a pause early, and only all three groups change the keys during a pause. So
/// owners who still have all their keys can replace those that a thief has copied, and the thief gets nothing more.
///
/// Tokens whose balances change without a transfer, or that charge the sender on top of the amount, must not be listed.
contract Bridge {
    struct Sets {
        address processor;
        uint16 listenerQuorum;
        uint16 approverQuorum;
        uint32 payGas; // each payment offers its receiver this much gas; hard forks change what gas buys
        uint32 delay; // seconds that new sets and payments above a limit wait, and the period of the limits
        bool closed; // deposits are refused
        bytes32 terms; // hash of the baton chain's settings, such as fees, so that they are signed and wait, too
        address[] listeners;
        address[] approvers;
        address[] tokens; // the zero address stands for Ether
        uint256[] limits; // for each token, how much is paid at once in a period; 0 for no limit
    }

    struct Allowance {
        uint256 used;
        uint256 until; // end of the period
    }

    struct Wait {
        uint64 until;
        uint64 round; // when the wait began: `stops` for a payment, `pauses` for sets
    }

    uint8 private constant LISTENER = 1;
    uint8 private constant APPROVER = 2;
    uint8 private constant TOKEN = 3;
    uint256 private constant NO_LIMIT = type(uint248).max;
    uint8 private constant PAUSE = 1;
    uint8 private constant STOP = 2;
    uint256 private constant ALL_GROUPS = 7; // see _groups
    bytes32 private constant DOMAIN =
        keccak256("EIP712Domain(string name,string version,uint256 chainId,address verifyingContract,bytes32 salt)");
    bytes32 private constant WITHDRAW = keccak256("Withdraw(bytes32 id,address token,address to,uint256 amount,uint256 gross)");
    bytes32 private constant CONFIGURE = keccak256("Configure(uint64 version,bytes32 sets)");
    bytes32 private constant GUARD = keccak256("Guard(uint8 action,uint64 round)");

    bytes32 public immutable chain; // SHA-256 of the baton chain's id
    bytes32 public sets; // Keccak-256 of the current sets
    uint64 public events; // id of the newest event
    uint64 public version; // of the sets
    uint16 public listenerQuorum;
    uint16 public approverQuorum;
    uint32 public payGas;
    uint64 private pausedUntil;
    address public processor;
    uint32 public delay;
    uint64 private pauses;
    uint64 private stops;
    uint64 private holds; // withdrawals that are held, and have neither ended nor been stopped
    uint64 private heldUntil; // when the newest of them is due; 0 if there is none
    uint64 private keysAt; // when the newest announced sets are due
    uint64[3] private nextPause; // of each group
    bool public closed;
    bool private unanimous; // sets wait that all three groups have signed
    uint64 public waitingSince; // no order that waits is older than this block
    bool private transient busy;
    // The lowest byte is the role. A token has its limit above that, in the same slot: the largest sets must fit into a transaction.
    mapping(uint64 version => mapping(address => uint256)) private roles;
    mapping(bytes32 payout => bool) public isPaid; // the withdrawal has ended, even if its receiver refused the payment
    mapping(address token => Allowance) private allowances;
    mapping(bytes32 digest => Wait) public waits;
    mapping(bytes32 payout => uint64) private heldIn; // stops + 1 when it was last held
    mapping(uint64 id => bytes32) private histories; // SHA-256 over the events up to this one, see _record

    event Deposit(uint64 indexed id, bytes32 indexed account, address indexed token, uint256 amount, bytes32 history);
    event Done(
        uint64 indexed id, bytes32 indexed payout, address indexed payer, bool paid, address token, address to, uint256 amount,
        uint256 gross, bytes32 history
    );
    event Configured(uint64 indexed id, uint64 indexed version, bytes32 sets, bytes32 history);

    // These are not part of the history.
    event Held(bytes32 indexed payout, address token, address to, uint256 amount, uint64 until);
    event Announced(uint64 indexed version, bytes32 sets, uint64 until, bool unanimous);
    event Guarded(uint8 indexed action, uint64 round);

    error Busy();
    error BadAccount();
    error BadAmount();
    error BadToken();
    error AlreadyDone();
    error BadSignatures();
    error BadSets();
    error TooLittleGas();
    error Closed();
    error Paused();
    error TooEarly();
    error NeedsAllGroups();

    modifier alone() {
        if (busy) revert Busy();
        busy = true;
        _;
        busy = false;
    }

    constructor(bytes32 chain_, Sets memory first) {
        chain = chain_;
        _configure(first);
    }

    /// Credits `account` on the baton chain with the amount that arrives here. For a token, the caller approves the amount first.
    function deposit(bytes32 account, address token, uint256 amount) external payable alone {
        if (block.timestamp < pausedUntil) revert Paused();
        if (closed) revert Closed();
        if (account == 0) revert BadAccount();
        if (uint8(roles[version][token]) != TOKEN) revert BadToken();
        if (msg.value != (token == address(0) ? amount : 0)) revert BadAmount();
        if (token != address(0)) {
            uint256 held = IERC20(token).balanceOf(address(this));
            bytes memory transferFrom = abi.encodeWithSelector(0x23b872dd, msg.sender, address(this), amount);
            if (!_callToken(token, transferFrom, gasleft())) revert BadToken();
            amount = IERC20(token).balanceOf(address(this)) - held;
        }
        if (amount == 0) revert BadAmount();
        (uint64 id, bytes32 h) = _record(abi.encode(uint256(1), account, token, amount));
        emit Deposit(id, account, token, amount, h);
    }

    /// Pays a withdrawal once. Anybody may call it. `signatures` are those of the processor and of exactly `approverQuorum` approvers,
    /// by ascending address, 64 bytes each (EIP-2098). If the receiver refuses, the withdrawal ends unpaid: the baton chain returns it.
    ///
    /// `id` is the payout id. The baton chain derives it from the order, so an order that is repeated after a rollback is not paid again.
    /// `gross` is the ordered amount before the fee. It is only reported, so that the chain recognizes the order even if the fee has changed.
    ///
    /// For a payment above the limit, the first call only begins the delay. A call after the delay pays, with signatures of the keys
    /// of that time. After a stop, the call ends the withdrawal unpaid.
    function withdraw(bytes32 id, address token, address to, uint256 amount, uint256 gross, bytes calldata signatures) external alone {
        if (isPaid[id]) revert AlreadyDone();
        if (pausedUntil > block.timestamp) revert Paused();
        bytes32 digest = _digest(keccak256(abi.encode(WITHDRAW, id, token, to, amount, gross)));
        _checkPayment(digest, signatures);
        Wait memory wait = waits[digest];
        if (wait.until == 0 && !_fits(token, amount)) {
            if (heldIn[id] != stops + 1) holds++; // several signed calls can have the same id
            heldIn[id] = stops + 1;
            heldUntil = _beginWait(digest, stops);
            emit Held(id, token, to, amount, heldUntil);
            return;
        }
        isPaid[id] = true;
        if (heldIn[id] == stops + 1 && --holds == 0) heldUntil = 0;
        bool ok;
        if (wait.until == 0) {
            ok = _pay(token, to, amount);
            if (ok) _use(token, amount);
        } else if (wait.round == stops) {
            if (block.timestamp < wait.until) revert TooEarly();
            ok = _pay(token, to, amount);
        }
        _end(id, ok, token, to, amount, gross);
    }

    /// Replaces all sets. `signatures` are of two of the three groups, by ascending address. A group is the processor, or a quorum of
    /// the listeners or of the approvers.
    ///
    /// The first call only announces the sets. A call after the delay installs them. The present sets are installed at once: that
    /// uses up the version, and so takes back all announced sets.
    ///
    /// Two groups are not enough during a pause, nor while sets wait that all three have signed.
    function configure(Sets calldata next, bytes calldata signatures) external alone {
        bytes32 hash = keccak256(abi.encode(next));
        bytes32 digest = _digest(keccak256(abi.encode(CONFIGURE, version + 1, hash)));
        uint256 groups = _groups(digest, signatures);
        if (!_two(groups)) revert BadSignatures();
        if (groups != ALL_GROUPS && (block.timestamp < pausedUntil || unanimous)) revert NeedsAllGroups();
        if (hash == sets || _hasWaited(digest, hash, groups == ALL_GROUPS)) _configure(next);
    }

    /// PAUSE, by one group: no deposits and no payments for the delay and a day, so that keys can be replaced
    /// meanwhile. Sets that only two groups have announced must wait again. A group can pause again after twice that
    /// time, and all three together at any time. STOP, by one group: no payment that waits now is ever made.
    function guard(uint8 action, bytes calldata signatures) external alone {
        uint64 round = action == STOP ? stops++ : pauses++;
        uint256 groups = _groups(_digest(keccak256(abi.encode(GUARD, action, round))), signatures);
        if (groups == 0) revert BadSignatures();
        if (action == PAUSE) {
            uint64 length = uint64(delay) + 1 days;
            uint64 end = uint64(block.timestamp) + length;
            if (groups != ALL_GROUPS) _useTurn(groups, end + length);
            if (end > pausedUntil) pausedUntil = end;
            if (!unanimous) keysAt = 0;
        } else if (action == STOP) {
            (holds, heldUntil) = (0, 0);
        } else {
            revert BadSignatures();
        }
        emit Guarded(action, round);
    }

    /// Returns the time, the end of the pause, when the newest held payment and the newest announced sets are due, and
    /// the rounds to sign for PAUSE and for STOP.
    function guardState() external view returns (uint256, uint64, uint64, uint64, uint64, uint64) {
        return (block.timestamp, pausedUntil, heldUntil, keysAt, pauses, stops);
    }

    /// Returns `isPaid` for each of the payout ids.
    function arePaid(bytes32[] calldata ids) external view returns (bool[] memory ended) {
        ended = new bool[](ids.length);
        for (uint256 i = 0; i < ids.length; i++) ended[i] = isPaid[ids[i]];
    }

    /// Returns the time, the newest event that is not after `id`, and the history up to that event. Unlike a list of logs, this answer
    /// cannot be incomplete.
    function historyUpTo(uint64 id) external view returns (uint256, uint64, bytes32) {
        if (id > events) id = events;
        return (block.timestamp, id, histories[id]);
    }

    function _checkPayment(bytes32 digest, bytes calldata signatures) private view {
        if (signatures.length != 64 * (1 + uint256(approverQuorum)) || _signer(digest, signatures, 0) != processor) revert BadSignatures();
        address last;
        for (uint256 i = 1; i <= approverQuorum; i++) {
            address a = _signer(digest, signatures, i);
            if (a <= last || roles[version][a] != APPROVER) revert BadSignatures();
            last = a;
        }
    }

    /// Reports whether the limit allows the payment now.
    function _fits(address token, uint256 amount) private view returns (bool) {
        Allowance storage a = allowances[token];
        uint256 limit = roles[version][token] >> 8; // 0 for a token that is not listed
        if (delay == 0 || limit == NO_LIMIT) return true;
        return amount <= limit && (block.timestamp >= a.until || a.used <= limit - amount);
    }

    function _use(address token, uint256 amount) private {
        Allowance storage a = allowances[token];
        if (delay == 0 || roles[version][token] >> 8 == NO_LIMIT) return;
        if (block.timestamp >= a.until) (a.used, a.until) = (amount, block.timestamp + delay);
        else a.used += amount;
    }

    /// Keeps one of the groups from pausing until `next`. Without that, one hacked group could lock the funds for ever.
    function _useTurn(uint256 groups, uint64 next) private {
        uint256 g;
        while (g < 3 && (groups & (1 << g) == 0 || block.timestamp < nextPause[g])) g++;
        if (g == 3) revert TooEarly();
        nextPause[g] = next;
    }

    /// Announces an order for sets and returns false, or returns true if the order is due.
    function _hasWaited(bytes32 digest, bytes32 hash, bool byAll) private returns (bool) {
        if (delay == 0) return true;
        Wait memory wait = waits[digest];
        if (wait.until == 0 || (wait.round != pauses && !unanimous)) {
            keysAt = _beginWait(digest, pauses);
            unanimous = byAll;
            emit Announced(version + 1, hash, keysAt, byAll);
            return false;
        }
        if (block.timestamp < wait.until) revert TooEarly();
        return true;
    }

    function _beginWait(bytes32 digest, uint64 round) private returns (uint64 until) {
        if (heldUntil == 0 && keysAt == 0) waitingSince = uint64(block.number);
        until = uint64(block.timestamp) + delay;
        waits[digest] = Wait(until, round);
    }

    function _pay(address token, address to, uint256 amount) private returns (bool ok) {
        // The receiver must get all of payGas. Otherwise a caller could make a good payment fail by sending too little gas.
        // A call keeps 1/64 of the gas back (EIP-150), and costs about 12,000 itself. The rest is for later hard forks.
        uint256 gasFor = payGas;
        if (gasleft() < gasFor + gasFor / 4 + 60_000) revert TooLittleGas();
        if (token == address(0)) {
            assembly ("memory-safe") {
                ok := call(gasFor, to, amount, 0, 0, 0, 0) // copies no returned data
            }
        } else if (token.code.length > 0) { // it may be no longer listed
            // Some tokens return nothing, and some return false after a transfer. So only the balance counts.
            uint256 held = IERC20(token).balanceOf(address(this));
            _callToken(token, abi.encodeWithSelector(0xa9059cbb, to, amount), gasFor); // transfer
            ok = IERC20(token).balanceOf(address(this)) < held;
        }
    }

    function _end(bytes32 id, bool ok, address token, address to, uint256 amount, uint256 gross) private {
        (uint64 n, bytes32 h) = _record(abi.encode(uint256(2), id, ok, msg.sender, token, to, amount, gross));
        emit Done(n, id, msg.sender, ok, token, to, amount, gross, h);
    }

    /// Returns a bit for each group that has signed: 1 the processor, 2 the listeners, 4 the approvers.
    function _groups(bytes32 digest, bytes calldata signatures) private view returns (uint256 groups) {
        if (signatures.length % 64 != 0) revert BadSignatures();
        uint256 listeners;
        uint256 approvers;
        address last;
        for (uint256 i = 0; i < signatures.length / 64; i++) {
            address a = _signer(digest, signatures, i);
            if (a <= last) revert BadSignatures();
            last = a;
            uint256 role = roles[version][a];
            if (a == processor) groups |= 1;
            else if (role == LISTENER) listeners++;
            else if (role == APPROVER) approvers++;
            else revert BadSignatures();
        }
        if (listeners >= listenerQuorum) groups |= 2;
        if (approvers >= approverQuorum) groups |= 4;
    }

    function _two(uint256 groups) private pure returns (bool) {
        return groups == 3 || groups > 4;
    }

    function _configure(Sets memory s) private {
        if (
            s.processor == address(0) || s.payGas == 0 || s.listenerQuorum == 0 || s.listenerQuorum > s.listeners.length
                || s.approverQuorum == 0 || s.approverQuorum > s.approvers.length || s.limits.length != s.tokens.length
        ) revert BadSets();
        version++; // the roles of earlier versions no longer count
        (processor, listenerQuorum, approverQuorum, payGas) = (s.processor, s.listenerQuorum, s.approverQuorum, s.payGas);
        (delay, closed, keysAt, unanimous) = (s.delay, s.closed, 0, false);
        _grant(s.listeners, LISTENER);
        _grant(s.approvers, APPROVER);
        _grant(s.tokens, TOKEN);
        for (uint256 i = 0; i < s.tokens.length; i++) {
            uint256 limit = s.limits[i];
            roles[version][s.tokens[i]] |= (limit == 0 || limit > NO_LIMIT ? NO_LIMIT : limit) << 8;
        }
        sets = keccak256(abi.encode(s));
        (uint64 id, bytes32 h) = _record(abi.encode(uint256(3), version, sets));
        emit Configured(id, version, sets, h);
    }

    function _grant(address[] memory list, uint8 role) private {
        for (uint256 i = 0; i < list.length; i++) {
            address a = list[i];
            if ((a == address(0) && role != TOKEN) || a == processor || roles[version][a] != 0) revert BadSets();
            roles[version][a] = role;
        }
    }

    /// Adds an event to the history: SHA-256(history before || id || what).
    function _record(bytes memory what) private returns (uint64 id, bytes32 h) {
        id = ++events;
        h = sha256(abi.encodePacked(histories[id - 1], uint256(id), what));
        histories[id] = h;
    }

    function _digest(bytes32 what) private view returns (bytes32) {
        bytes32 domain = keccak256(abi.encode(DOMAIN, keccak256("baton"), keccak256("1"), block.chainid, address(this), chain));
        return keccak256(abi.encodePacked(hex"1901", domain, what));
    }

    /// Returns the signer, or the zero address, which never has the role of a signer.
    function _signer(bytes32 digest, bytes calldata signatures, uint256 i) private pure returns (address) {
        bytes32 r = bytes32(signatures[64 * i:64 * i + 32]);
        uint256 vs = uint256(bytes32(signatures[64 * i + 32:64 * i + 64]));
        return ecrecover(digest, uint8(vs >> 255) + 27, r, bytes32(vs & (type(uint256).max >> 1)));
    }

    /// Returns false if the token reverts. Callers compare balances, since what tokens return is not reliable.
    function _callToken(address token, bytes memory data, uint256 gasFor) private returns (bool ok) {
        assembly ("memory-safe") {
            ok := call(gasFor, token, 0, add(data, 32), mload(data), 0, 0)
        }
    }
}
