export { accountOf } from './accounts.js';
export { Bridge, type BridgeConfig, type BridgeOptions, type DepositState, type WithdrawalState } from './bridge.js';
export { Client, type Options } from './client.js';
export {
  ApiError,
  KeyConflictError,
  MalformedError,
  RejectedError,
  UnavailableError,
  UnknownOutcomeError,
  VerificationError,
} from './errors.js';
export type { EventOptions } from './events.js';
export type { Settlement } from './keyedflight.js';
export { ChainReplacedError } from './position.js';
export { generateKey, keyFromFile, storedKey, type KeyFile, type Signer } from './keys.js';
export type { Sender, SenderOptions } from './sender.js';
export type { SendOptions } from './sendqueue.js';
export type { Snapshot } from './snapshot.js';
export { signTransaction, transactionHash, type Draft } from './transaction.js';
export type * from './types.js';
export { walletSigner, type EthereumProvider, type WalletSigner } from './wallet.js';
