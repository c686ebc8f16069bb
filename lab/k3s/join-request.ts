/** A joining node's first request to a server. The node verifies the server's CA before it sends any secret. */
import * as z from 'zod'
import { isBefore } from '../kubernetes/build-info.ts'
import { call, type HttpsReply } from '../kubernetes/https-client.ts'
import { Fatal, goErrorText } from '../kubernetes/log.ts'
import { checkAuthority, type K3sToken } from './token.ts'

export async function authorityAt(url: string, token: K3sToken): Promise<string> {
  if (!url.startsWith('https://')) throw new Fatal(`only https:// URLs are supported, invalid scheme: ${url}`)
  const ask = async (ca: string | null): Promise<string> => {
    const reply = await call(`${url}/cacerts`, { ca })
    if (reply.status !== 200) throw new Error(`${url}/cacerts: ${reply.status}`)
    return reply.text
  }
  const pem = await ask(null).catch((error: unknown) => {
    throw new Error(`failed to get CA certs: Get "${url}/cacerts": ${goErrorText(error)}`)
  })
  checkAuthority(token, pem)
  await ask(pem).catch((error: unknown) => {
    throw new Error(`CA cert validation failed: Get "${url}/cacerts": ${goErrorText(error)}`)
  })
  return pem
}

const STATUS_TEXT: Readonly<Record<number, string>> = {
  401: 'Unauthorized',
  403: 'Forbidden',
  503: 'Service Unavailable',
}

export async function requestAs(
  user: 'server' | 'node',
  url: string,
  path: string,
  ca: string,
  password: string,
): Promise<HttpsReply> {
  const reply = await call(`${url}${path}`, { ca, basic: { user, password } })
  if (reply.status === 200) return reply
  throw new Error(
    errorMessageOf(reply) ?? `${url}${path}: ${reply.status} ${STATUS_TEXT[reply.status] ?? ''}`.trimEnd(),
  )
}

const Status = z.object({ kind: z.literal('Status'), message: z.string() })

/** Extracts the error message from a server's response. Old k3s releases do not log it. */
const errorMessageOf = ({ text }: HttpsReply): string | null =>
  isBefore(30) || !text.startsWith('{') ? null : (Status.safeParse(JSON.parse(text)).data?.message ?? null)
