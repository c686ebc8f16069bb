/** A key-value client that stores each key as a ConfigMap in the default namespace. */
import { join } from 'node:path'
import * as z from 'zod'
import type { LabHost } from '../machines/host.ts'
import type { KeyValueClient } from '../machines/key-value.ts'

const CLIENT = join(import.meta.dirname, '../kubernetes/kube-client.ts')
const PATH = '/api/v1/namespaces/default/configmaps'

const Reply = z.object({ status: z.number(), text: z.string() })
const ConfigMap = z.object({ data: z.object({ value: z.string() }) })

export const configMaps: KeyValueClient = {
  put: async (host, addresses, key, value) => {
    const body = { kind: 'ConfigMap', apiVersion: 'v1', metadata: { name: nameOf(key) }, data: { value } }
    const made = await ask(host, addresses, ['POST', PATH, JSON.stringify(body)])
    if (made.status === 201) return
    const path = `${PATH}/${nameOf(key)}`
    const changed =
      made.status === 409
        ? await ask(host, addresses, ['PATCH', path, JSON.stringify({ data: { value } })])
        : made
    if (changed.status !== 200) throw new Error(`the API answers ${changed.status}: ${changed.text}`)
  },
  get: async (host, addresses, key) => {
    const { status, text } = await ask(host, addresses, ['GET', `${PATH}/${nameOf(key)}`])
    if (status !== 200) throw new Error(`the API answers ${status}: ${text}`)
    return ConfigMap.parse(JSON.parse(text)).data.value
  },
}

const nameOf = (key: string): string => key.replaceAll('/', '-')

/** Calls Kubernetes with the admin kubeconfig on that host. */
async function ask(
  host: LabHost,
  [address = '127.0.0.1']: readonly string[],
  request: readonly string[],
): Promise<z.infer<typeof Reply>> {
  const argv = ['env', `KUBE_SERVERS=https://${address}:6443`, process.execPath, CLIENT, 'call', ...request]
  const { stdout, stderr, exitCode } = await host.exec(argv)
  if (exitCode !== 0) throw new Error(`${host.name}: ${stderr.trim().split('\n').at(-1)}`)
  return Reply.parse(JSON.parse(stdout))
}
