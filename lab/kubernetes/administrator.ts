/** Sends requests to a machine's Kubernetes API server with the admin credentials. */
import type { LabHost } from '../machines/host.ts'

/** The paths of the administrator's credentials on the machine. */
export interface Admin {
  readonly certificate: string
  readonly key: string
  readonly authority: string
}

const K3S = '/var/lib/rancher/k3s/server/tls'
const K0S = '/var/lib/k0s/pki'

export const ADMINS = {
  k3s: {
    certificate: `${K3S}/client-admin.crt`,
    key: `${K3S}/client-admin.key`,
    authority: `${K3S}/server-ca.crt`,
  },
  k0s: { certificate: `${K0S}/admin.crt`, key: `${K0S}/admin.key`, authority: `${K0S}/ca.crt` },
} as const satisfies Readonly<Record<string, Admin>>

export interface AdminResponse {
  readonly status: number
  readonly text: string
}

/** Uses curl, because tests poll several times a second and each start of kubectl or Node costs 0.5 s of CPU time. */
export async function callAs(
  host: LabHost,
  { certificate, key, authority }: Admin,
  method: string,
  path: string,
  body?: object,
): Promise<AdminResponse> {
  const type = method === 'PATCH' ? 'application/merge-patch+json' : 'application/json'
  const sent = body === undefined ? [] : ['--header', `content-type: ${type}`, '--data-binary', '@-']
  const { stdout, stderr, exitCode } = await host.exec(
    [
      // Override the user agent, because the API server pretty-prints its responses for curl.
      ...['curl', '-sS', '--user-agent', 'lab', '--max-time', '60', '--write-out', '\n%{http_code}'],
      ...['--request', method],
      ...['--cert', certificate, '--key', key, '--cacert', authority, ...sent],
      `https://127.0.0.1:6443${path}`,
    ],
    body === undefined ? {} : { input: JSON.stringify(body) },
  )
  if (exitCode !== 0) throw new Error(stderr)
  const end = stdout.lastIndexOf('\n')
  return { status: Number(stdout.slice(end + 1)), text: stdout.slice(0, end) }
}

/** Returns the response body, or null if the request fails. */
export async function rawAs(host: LabHost, admin: Admin, path: string): Promise<string | null> {
  const answer = await callAs(host, admin, 'GET', path).catch(() => null)
  return answer?.status === 200 ? answer.text : null
}
