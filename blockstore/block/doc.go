// Package block defines the block and the transaction: their exact bytes, their hashes and their signatures. Of baton
// it imports only package ethsig. It does no I/O, and only a [Verifier] has state.
//
// # Promise
//
//   - The bytes described here never change. A new layout gets a new version byte, and the old layout stays readable.
//     Golden tests fix the present ones.
//   - Every value has exactly one encoding: [Block.Encode] returns exactly the bytes that [Decode] accepted.
//   - Decoders check each declared length before they allocate, and refuse trailing bytes.
//
// # Notation
//
// Integers are big-endian; u8, u16, u32 and u64 are unsigned. "text" is a u16 length and that many bytes of UTF-8 (at
// most [MaxStringBytes]). || joins bytes. Domain lines such as "baton/tx/v1\n" end with one line feed and have no
// length.
//
// # Transaction
//
//	hash      = SHA-256("baton/tx/v1\n" || payload)
//	signature = Ed25519 by the sender's key over "baton/tx/v1\n" || payload,
//	            or that of an external wallet (personal_sign) over the same bytes, see package ethsig
//
// A transaction may also have a list of 1 to 16 further signatures of the same bytes. tx_root then has its signed hash
// in the place of its hash:
//
//	list        = u8 number || for each: public key (32) || signature (64)
//	signed hash = SHA-256("baton/signatures/v1\n" || hash || list)
//
// The payload is opaque here. Package node/chain defines its meaning.
//
// # Block
//
//	tx_root   = SHA-256("baton/txs/v1\n" || for each transaction in order: hash (32) || signature (64))
//	hash      = SHA-256("baton/header/v1\n" || header)
//	signature = Ed25519 by the processor key of its height over "baton/block/v1\n" || hash (32)
//
//	header = u8   2                 layout version; 1 for height 0
//	         32   genesis           hash of block 0, never zero; only in layout 2
//	         text chain_id
//	         u64  height
//	         32   parent_hash       zero for height 0
//	         u64  time              Unix milliseconds, two's complement
//	         text chain_version
//	         32   state_root        root AFTER this block's transactions
//	         text proposer          id of the node that built the block
//	         u64  term              term in which it was built
//	         32   tx_root
//	         u32  number of transactions
//
// A client can recompute the hash from the JSON of GET /v1/blocks/{height} and the chain id. It decodes hex fields to
// bytes and needs only SHA-256. The hash covers everything in that answer except for the block's own signature and its
// signer.
//
// On disk and between nodes a block has this form:
//
//	block = u8 1                    encoding version
//	        header                  as above
//	        for each transaction:   u32 payload length || payload || signature (64)
//	                                with a list: the length has 2^31 added, and the list follows
//
// Decode checks tx_root, so a decoded block is consistent in itself. It does not check the proposer, the parent or the
// transactions. Genesis, the block at height 0, has zero as its parent and no transactions.
//
// # Processor keys
//
// The key of the genesis file signs until the first [Rotation]. [Signers] verifies rotations and finds the key of a
// height. genesis is the hash of block 0.
//
//	rotation   = u8 1 || public key (32) || u64 serial || u64 from || u64 founded || list || acceptance (64)
//	list       : signatures over "baton/grant/v1\n" || genesis || public key || u64 serial
//	acceptance = Ed25519 by the new key over "baton/rotation/v1\n" || genesis || SHA-256(previous rotation) ||
//	             the rotation without its acceptance
//
// Before the first rotation stands one with the key of the genesis file, an empty list, and zeros otherwise.
//
// # Valid signatures
//
// The rule is ZIP-215. A signature R || S of message M by key A is valid exactly when A and R are encodings of points
// of the curve, S is below the order L of the group, and
//
//	[8][S]B = [8]R + [8][SHA-512(R || A || M) mod L]A
//
// The encodings need not be canonical, and are hashed as they were sent. A signature that crypto/ed25519 or OpenSSL
// accepts is valid, and the rules differ only for signatures that no honest signer makes. testdata/signatures.txt has
// an example of every case in which implementations of Ed25519 differ.
//
// With the factor 8 a batch is valid exactly when each of its signatures is, except with a probability of 2^-128. So
// nodes agree, however they divide the signatures into batches ([Verifier]).
//
// Under this rule anybody can sign for a key of small order. [SafeKey] excludes such keys.
//
// # Limits
//
// [MaxPayloadBytes], [MaxBlockBytes], [MaxTxs] and [MaxStringBytes]. [New] panics when its caller exceeds them, and
// Decode returns [ErrTooLarge].
//
// # Compatibility
//
// The bytes never change, but the Go names may. 0.1.x keeps only [ParseHash], [ErrKeyConflict], and the types that an
// application or a client receives, without the methods that only nodes use.
package block
