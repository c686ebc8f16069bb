/** `k3s agent`. Its stages are start → connected (the token matches the CA) → configured → node-registered. */
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { buildInfo, scaled } from '../kubernetes/build-info.ts'
import { Fatal, goErrorText, log } from '../kubernetes/log.ts'
import { authorityAt, requestAs } from './join-request.ts'
import { K3sKubelet } from './kubelet.ts'
import { LoadBalancer } from './load-balancer.ts'
import { startNetworkPolicies } from './network-policy.ts'
import { makePodsNetwork } from './pods-network.ts'
import { checkFlannel, type K3sNodeSettings } from './settings.ts'
import { k3sStages } from './stages.ts'
import { parseToken } from './token.ts'

export async function runAgent(settings: K3sNodeSettings): Promise<void> {
  const stages = k3sStages(settings.dataDirectory)
  if (settings.token === '') throw new Fatal('--token is required')
  if (settings.server === '') throw new Fatal('--server is required')
  log('info', `Starting k3s agent ${buildInfo.version} (${buildInfo.commit})`)
  for (const signal of ['SIGTERM', 'SIGINT'] as const) process.once(signal, () => process.exit(0))
  await stages.pass('start')
  const balancer = new LoadBalancer(settings.dataDirectory, settings.server)
  await balancer.listen(settings.loadBalancerPort)
  const url = `https://127.0.0.1:${settings.loadBalancerPort}`
  const token = parseToken(settings.token)
  const { password } = token

  const ca = await retry(
    2_000,
    (error) => `Failed to validate connection to cluster at ${settings.server}: ${error}`,
    () => authorityAt(url, token),
  )
  await stages.pass('connected')
  const waiting = (error: string): string =>
    `Waiting to retrieve agent configuration; server is not ready: ${error}`
  const config = await retry(5_000, waiting, async () =>
    Config.parse(JSON.parse((await requestAs('node', url, '/v1-k3s/config', ca, password)).text)),
  )
  checkFlannel(settings, config.FlannelBackend)
  makePodsNetwork(settings, config.FlannelBackend)
  await stages.pass('configured')
  const follow = (): void => {
    requestAs('node', url, '/v1-k3s/apiservers', ca, password)
      .then(({ text }) => balancer.update(z.array(z.string()).parse(JSON.parse(text))))
      .catch((error: unknown) =>
        log('info', `Failed to retrieve list of apiservers from server: ${goErrorText(error)}`),
      )
      .finally(() => setTimeout(follow, scaled(5_000)))
  }
  follow()

  const kubelet = new K3sKubelet(settings, { url, ca, password })
  await kubelet.enrol()
  await kubelet.register()
  log('info', 'k3s agent is up and running')
  await stages.pass('node-registered')
  kubelet.startHeartbeats()
  if (config.DisableNPC === '') await startNetworkPolicies(kubelet)
}

const Config = z.object({ FlannelBackend: z.string(), DisableNPC: z.string() })

async function retry<T>(
  everyMs: number,
  formatError: (error: string) => string,
  attempt: () => Promise<T>,
): Promise<T> {
  for (;;) {
    try {
      return await attempt()
    } catch (error) {
      if (error instanceof Fatal) throw error
      log('error', formatError(goErrorText(error)))
      await sleep(scaled(everyMs))
    }
  }
}
