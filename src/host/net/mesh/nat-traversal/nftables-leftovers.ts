/** Removes nftables rules left by a killed daemon of version b34da5e0, which would divert packets until a reboot. */

import { runProgram } from '../../../base/run-program.ts'
import { toolEnvironment } from '../network-tools.ts'

const NFT_TIMEOUT_MS = 5_000

export async function removeNftablesRules(interfaceName: string): Promise<void> {
  const { stdout } = await nft(['list', 'tables'])
  for (const line of stdout.split('\n')) {
    const [, family, table] = /^table (ip6?) (muster-\S+)$/.exec(line) ?? []
    if (family === undefined || table === undefined) continue
    if (table === `muster-${interfaceName}` || /^muster-relay-\d+$/.test(table))
      await nft(['delete', 'table', family, table])
  }
}

const nft = (args: readonly string[]) =>
  runProgram('nft', args, {
    env: toolEnvironment(),
    isEnvWhole: true,
    timeoutMs: NFT_TIMEOUT_MS,
    killSignal: 'SIGKILL',
  })
