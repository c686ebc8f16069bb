/**
 * Removes the nftables rules that a killed daemon of b34da5e0 left on this machine. They would steal packets
 * until the next reboot.
 */
import { execa } from 'execa'
import { toolEnvironment } from '../run-tool.ts'

const NFT_TIMEOUT_MS = 5_000

export async function removeNftablesRules(interfaceName: string): Promise<void> {
  const { stdout = '' } = await nft(['list', 'tables'])
  for (const line of stdout.split('\n')) {
    const [, family, table] = /^table (ip6?) (muster-\S+)$/.exec(line) ?? []
    if (family === undefined || table === undefined) continue
    if (table === `muster-${interfaceName}` || /^muster-relay-\d+$/.test(table))
      await nft(['delete', 'table', family, table])
  }
}

const nft = (args: readonly string[]) =>
  execa('nft', args, {
    env: toolEnvironment(),
    extendEnv: false,
    reject: false,
    timeout: NFT_TIMEOUT_MS,
    killSignal: 'SIGKILL',
  })
