/** Counts the failed calls from pods to the example app. Each call begins with a DNS query, which may cross the mesh. */
import { EXAMPLE_APP } from '../k3s/with-add-ons.ts'
import { until } from '../machines/until.ts'

type Kubectl = (...words: string[]) => Promise<string>

/** A lost DNS query is repeated after 5 s, so it counts as a failure. */
const LOOP = `trap exit TERM; while busybox sleep 0.2; do
  busybox timeout 4 busybox wget -qO /dev/null http://shop.default.svc.cluster.local./ && echo ok || echo failed; done`

/** Starts a calling pod on each machine, and counts its calls during `action`. The example app must be applied. */
export async function callsDuring(
  kubectl: Kubectl,
  machines: readonly string[],
  action: () => Promise<unknown>,
) {
  const pods = machines.map((machine) => `front-${machine}`)
  const image = `--image=${/image: (\S+)/.exec(EXAMPLE_APP)?.[1]}`
  for (const nodeName of machines)
    await kubectl(
      'run',
      `front-${nodeName}`,
      image,
      `--overrides=${JSON.stringify({ spec: { nodeName } })}`,
      '--command',
      '--',
      'busybox',
      'sh',
      '-c',
      LOOP,
    )
  try {
    for (const pod of pods)
      await until(
        `${pod} reaches the shop`,
        async () => /^(ok\s*){10}$/.test(await kubectl('logs', '--tail=10', pod)),
        { timeoutMs: 180_000, everyMs: 3_000 },
      )
    const since = `--since-time=${new Date().toISOString()}`
    await action()
    const lines = (await Promise.all(pods.map((pod) => kubectl('logs', since, pod)))).join('\n').split('\n')
    const count = (word: string): number => lines.filter((line) => line === word).length
    return { ok: count('ok'), failed: count('failed') }
  } finally {
    await kubectl('delete', 'pod', '--wait=false', ...pods)
  }
}
