export { accountOf } from './accounts.js';
export { Bridge, type BridgeConfig, type BridgeOptions, type DepositState, type WithdrawalState } from './bridge.js';
export { Client, type Options } from './client.js';
export type { SendOptions } from './content.js';
export {
  ApiError,
  KeyConflictError,
  MalformedError,
  QueueFullError,
  QueueStoppedError,
  RejectedError,
  UnavailableError,
  UnknownOutcomeError,
  VerificationError,
} from './errors.js';
export type { EventOptions } from './events.js';
export type { Settlement } from './keyedflight.js';
export { ChainReplacedError } from './position.js';
export { generateKey, keyFromFile, storedKey, type KeyFile, type Signer } from './keys.js';
export type { Queue, Sender, SenderOptions } from './sender.js';
export type { Snapshot } from './snapshot.js';
export { signTransaction, transactionHash, type Draft } from './transaction.js';
export type * from './types.js';
export { walletSigner, type EthereumProvider, type WalletSigner } from './wallet.js';
