/** A fake kubectl that supports only `get --raw PATH` and `get nodes`. */
import { readFileSync } from 'node:fs'
import { parse } from 'yaml'
import * as z from 'zod'
import { type Call, call } from './https-client.ts'

const Config = z.object({
  clusters: z.tuple([
    z.looseObject({
      cluster: z.object({
        server: z.string(),
        'certificate-authority-data': z.base64(),
        'tls-server-name': z.string().optional(),
      }),
    }),
  ]),
  users: z.tuple([
    z.looseObject({
      user: z.object({ 'client-certificate-data': z.base64(), 'client-key-data': z.base64() }),
    }),
  ]),
})

export function readKubeconfig(text: string): { server: string; tls: Call } {
  const { clusters, users } = Config.parse(parse(text))
  const [{ cluster }] = clusters
  const [{ user }] = users
  const { server, 'tls-server-name': serverName, 'certificate-authority-data': ca } = cluster
  const cert = { crt: atob(user['client-certificate-data']), key: atob(user['client-key-data']) }
  return { server, tls: { ca: atob(ca), cert, ...(serverName === undefined ? {} : { serverName }) } }
}

const Status = z.object({ reason: z.string(), message: z.string() })

const Nodes = z.object({
  items: z.array(
    z.object({
      metadata: z.object({ name: z.string() }),
      status: z.object({
        conditions: z.array(z.object({ type: z.string(), status: z.string() })),
        nodeInfo: z.object({ kubeletVersion: z.string() }),
      }),
    }),
  ),
})

/** Runs kubectl and returns its exit code. `own` is the kubeconfig to use without --kubeconfig and KUBECONFIG. */
export async function runKubectl(
  args: readonly string[],
  env: NodeJS.ProcessEnv,
  own: string,
): Promise<number> {
  const words: string[] = []
  let file = env.KUBECONFIG !== undefined && env.KUBECONFIG !== '' ? env.KUBECONFIG : own
  let path: string | null = null
  const left = [...args]
  for (let word = left.shift(); word !== undefined; word = left.shift()) {
    const [, name, inline] = /^--(raw|kubeconfig)(?:=(.*))?$/.exec(word) ?? []
    if (name === 'raw') path = inline ?? left.shift() ?? ''
    else if (name === 'kubeconfig') file = inline ?? left.shift() ?? ''
    else words.push(word)
  }
  const isNodes = words.join(' ') === 'get nodes' && path === null
  if (!isNodes && (words.join(' ') !== 'get' || path === null))
    return fail(`error: the fake knows "get --raw" and "get nodes" only, not: ${args.join(' ')}`)
  let text: string
  try {
    text = readFileSync(file, 'utf8')
  } catch {
    return fail(`error: stat ${file}: no such file or directory`)
  }
  const { server, tls } = readKubeconfig(text)
  try {
    const reply = await call(`${server}${path ?? '/api/v1/nodes'}`, tls)
    if (reply.status >= 200 && reply.status < 300) {
      process.stdout.write(isNodes ? nodeTable(reply.text) : reply.text)
      return 0
    }
    return fail(`Error from server (${reasonOf(reply.text)}`)
  } catch {
    const { host } = new URL(server)
    return fail(`The connection to the server ${host} was refused - did you specify the right host or port?`)
  }
}

/** Formats `kubectl get nodes`, without the ROLES and AGE columns of the real kubectl. */
function nodeTable(list: string): string {
  const rows = Nodes.parse(JSON.parse(list)).items.map(({ metadata, status }) => {
    const isReady = status.conditions.some((each) => each.type === 'Ready' && each.status === 'True')
    return [metadata.name, isReady ? 'Ready' : 'NotReady', status.nodeInfo.kubeletVersion]
  })
  return [['NAME', 'STATUS', 'VERSION'], ...rows].map((row) => `${row.join('   ')}\n`).join('')
}

function reasonOf(text: string): string {
  try {
    const { reason, message } = Status.parse(JSON.parse(text))
    return `${reason}): ${message}`
  } catch {
    return `InternalError): an error on the server ("${text.trim()}") has prevented the request from succeeding`
  }
}

function fail(words: string): number {
  process.stderr.write(`${words}\n`)
  return 1
}
