/** A k0s join token is a gzipped, base64-encoded kubeconfig (pkg/token). Its user name determines the role. */
import { randomBytes } from 'node:crypto'
import { gunzipSync, gzipSync } from 'node:zlib'
import { parse, stringify } from 'yaml'
import * as z from 'zod'
import { Fatal, goErrorText } from '../kubernetes/log.ts'
import { type Kube, KubeError, type Objects, SECRETS } from '../kubernetes/objects.ts'

export const USERS = { controller: 'controller-bootstrap', worker: 'kubelet-bootstrap' } as const
export type JoinRole = keyof typeof USERS

export interface JoinToken {
  readonly server: string
  readonly ca: string
  /** The token in the form `id.secret`. */
  readonly token: string
}

const Config = z.object({
  clusters: z.array(
    z.object({ cluster: z.object({ server: z.string(), 'certificate-authority-data': z.base64() }) }),
  ),
  contexts: z.array(z.object({ context: z.object({ user: z.string() }) })),
  users: z.array(z.object({ user: z.object({ token: z.string() }) })),
})

export function readToken(text: string, role: JoinRole): JoinToken {
  let config: z.infer<typeof Config>
  try {
    config = Config.parse(parse(gunzipSync(Buffer.from(text, 'base64')).toString('utf8')))
  } catch (error) {
    throw new Fatal(`failed to decode join token: ${goErrorText(error)}`)
  }
  const [type] = config.contexts.map(({ context }) => context.user)
  if (type !== USERS[role]) throw new Fatal(`wrong token type ${type}, expected type: ${USERS[role]}`)
  const [cluster] = config.clusters.map((each) => each.cluster)
  const [user] = config.users.map((each) => each.user)
  if (cluster === undefined || user === undefined) throw new Fatal('the join token names nobody')
  const ca = Buffer.from(cluster['certificate-authority-data'], 'base64').toString('utf8')
  return { server: cluster.server, ca, token: user.token }
}

export function writeToken(role: JoinRole, { server, ca, token }: JoinToken): string {
  const user = USERS[role]
  const config = {
    apiVersion: 'v1',
    kind: 'Config',
    clusters: [
      { name: 'k0s', cluster: { server, 'certificate-authority-data': Buffer.from(ca).toString('base64') } },
    ],
    contexts: [{ name: 'k0s', context: { cluster: 'k0s', user } }],
    'current-context': 'k0s',
    users: [{ name: user, user: { token } }],
  }
  return gzipSync(stringify(config)).toString('base64')
}

const USAGES = {
  controller: 'usage-bootstrap-controller-join',
  worker: 'usage-bootstrap-authentication',
} as const

/** Generates a bootstrap token and its Secret, as `k0s token create` does. */
export function randomSecret(role: JoinRole): { readonly token: string; readonly secret: Kube } {
  const [id, secret] = [randomBytes(3).toString('hex'), randomBytes(8).toString('hex')]
  const data = { 'token-id': id, 'token-secret': secret, [USAGES[role]]: 'true' }
  const encoded = Object.entries(data).map(([key, value]) => [key, Buffer.from(value).toString('base64')])
  return {
    token: `${id}.${secret}`,
    secret: {
      metadata: { name: `bootstrap-token-${id}` },
      type: 'bootstrap.kubernetes.io/token',
      data: Object.fromEntries(encoded),
    },
  }
}

const Data = z.record(z.string(), z.string()).default({})

/** Checks a join token against its bootstrap Secret, like isValidToken in k0s' cmd/api. */
export async function isValidJoinToken(objects: Objects, given: string, role: JoinRole): Promise<boolean> {
  const [, id, secret] = /^([a-z0-9]{6})\.([a-z0-9]{16})$/.exec(given) ?? []
  if (id === undefined) return false
  try {
    const found = await objects.get(SECRETS, 'kube-system', `bootstrap-token-${id}`)
    const data = Data.parse(found.data)
    const plain = (key: string): string => Buffer.from(data[key] ?? '', 'base64').toString('utf8')
    const isFor =
      plain(USAGES[role]) === 'true' || (role === 'controller' && plain('usage-controller-join') === 'true')
    return plain('token-id') === id && plain('token-secret') === secret && isFor
  } catch (error) {
    if (error instanceof KubeError && error.reason === 'NotFound') return false
    throw error
  }
}
