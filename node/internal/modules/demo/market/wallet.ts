// The part of the page for people with an Ethereum wallet: they deposit Ether, pay others with it, and withdraw it.
import { accountOf, Bridge, walletSigner } from './generated/index.js';
import type { App, BridgeConfig, Client, EthereumProvider } from './generated/index.js';

const asset = 'ETH';

const byId = (id: string) => document.getElementById(id)!;
const valueOf = (id: string) => (byId(id) as HTMLInputElement).value.trim();

/** Shows the section if the browser has a wallet. */
export function offerWallet(shop: Client<App>, config: BridgeConfig) {
  const { ethereum } = window as { ethereum?: EthereumProvider };
  if (!ethereum) return;
  byId('wallet').hidden = false;
  onClick('connect', async (show) => {
    const wallet = await walletSigner(ethereum);
    await trade(shop, new Bridge(shop, wallet, config, { pollMs: 300 }));
    show(wallet.address);
    byId('connect').hidden = true;
    byId('funds').hidden = false;
  });
}

/** Runs an action on each click, and adds a line to the page that shows its progress or error. */
function onClick(id: string, run: (show: (text: string) => void) => Promise<void>) {
  byId(id).onclick = () => {
    const line = document.createElement('li');
    const show = (text: string) => void (line.textContent = `${byId(id).textContent}: ${text}`);
    byId('transfers').prepend(line);
    show('look at your wallet');
    run(show).catch((e) => show(e.message));
  };
}

async function trade(shop: Client<App>, bridge: Bridge<App>) {
  const { account } = bridge.sender;
  const refresh = async () => {
    const { balances, height } = await shop.account(account); // verified with a proof
    byId('wei').textContent = balances[asset] ?? '0';
    return height;
  };
  const what = () => ({ asset, amount: valueOf('amount') });

  onClick('deposit', async (show) => {
    for await (const { state, blocks_left } of bridge.followDeposit(await bridge.deposit(what()))) {
      show(blocks_left ? `mined, ${blocks_left} more blocks` : state);
    }
  });
  onClick('pay', async (show) => {
    const { height } = await bridge.sender.tx.transfer({ ...what(), to: accountOf(valueOf('payee')) });
    show(`final in block ${height}`);
  });
  onClick('withdraw', async (show) => {
    for await (const { state, external_tx } of bridge.followWithdrawal(await bridge.withdraw(what()))) {
      show(external_tx ? `${state} by transaction ${external_tx}` : state);
    }
  });

  const from = (await refresh()) + 1;
  void (async () => {
    for await (const _ of shop.events({ from, account })) await refresh().catch(() => {});
  })();
}
