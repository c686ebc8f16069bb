/** `k0s worker`, which runs only a kubelet. */
import { mkdirSync } from 'node:fs'
import { buildInfo } from '../kubernetes/build-info.ts'
import { Fatal, log } from '../kubernetes/log.ts'
import type { K0sFlags } from './command-line.ts'
import { K0sKubelet } from './kubelet.ts'
import { nodeSettings, tokenData, varsOf } from './settings.ts'
import { k0sStages } from './stages.ts'
import { serveStatus } from './status.ts'
import { readToken } from './tokens.ts'

export async function runWorker(flags: K0sFlags): Promise<void> {
  const vars = varsOf(flags)
  const stages = k0sStages(vars.data)
  mkdirSync(vars.data, { recursive: true, mode: 0o755 })
  for (const signal of ['SIGTERM', 'SIGINT'] as const) process.once(signal, () => process.exit(0))
  await stages.pass('start')
  await serveStatus(vars.socket, {
    Role: 'worker',
    Version: buildInfo.version,
    Workloads: true,
    K0sVars: vars,
  })
  const kubelet = new K0sKubelet(vars, nodeSettings(flags), false)
  await kubelet.run(async () => {
    const given = tokenData(flags)
    if (given === '')
      throw new Fatal(
        'neither regular nor bootstrap kubeconfig files exist and no join token given; dunno how to make kubelet authenticate to API server',
      )
    return readToken(given, 'worker')
  })
  await stages.pass('node-registered')
  log('info', 'Worker has started')
}
