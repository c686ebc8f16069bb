/** Starts processes that look like containerd's shim with a sandbox and an app. The fake kubelets start no processes. */
import type { LabHost } from '../machines/host.ts'
import { until } from '../machines/until.ts'

/** The app records whether its sandbox still ran when it received SIGTERM. */
const SHIM = `sleep infinity & echo $! >init.pid
  sh -c "trap 'sleep 0.2; kill -0 $! && echo stopped >state; exit' TERM; echo running >state; while sleep 0.5; do :; done" &
  wait`

/** Returns a function that reads the pod's state: `running`, or `stopped` after a graceful stop. */
export async function startFakePod(host: LabHost, namespace = 'k8s.io'): Promise<() => Promise<string>> {
  const script = `cd $(mktemp -d -p /run); pwd
    setsid bash -c 'exec -a containerd-shim-runc-v2 bash -c "$0" shim -namespace $1' "$@" >/dev/null 2>&1 &`
  const { stdout } = await host.exec(['sh', '-ec', script, 'sh', SHIM, namespace])
  const state = async (): Promise<string> =>
    (await host.exec(['cat', `${stdout.trim()}/state`])).stdout.trim()
  await until('the fake pod runs', async () => (await state()) === 'running')
  return state
}
