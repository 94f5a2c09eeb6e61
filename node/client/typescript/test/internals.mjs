// The parts whose time scripts/page-test measures in a browser.
export { accountKey, verifyProof } from '../dist/proofs.js';
export { Signers } from '../dist/signers.js';
