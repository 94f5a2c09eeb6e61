// Exports the internals that node/test/browser benchmarks in a browser.
export { accountKey, verifyProof } from '../dist/proofs.js';
export { Signers } from '../dist/signers.js';
