/** `k0s token create --role controller|worker`. */
import { join } from 'node:path'
import { Fatal } from '../kubernetes/log.ts'
import { Objects, SECRETS } from '../kubernetes/objects.ts'
import type { K0sFlags } from './command-line.ts'
import { localEtcd } from './controller-etcd.ts'
import { readPair } from './pki.ts'
import { nodeConfig, varsOf } from './settings.ts'
import { requireRunning } from './status.ts'
import { randomSecret, writeToken } from './tokens.ts'

export async function createToken(flags: K0sFlags): Promise<void> {
  const vars = varsOf(flags)
  const { address, port, joinPort } = nodeConfig(flags)
  const role = flags.text('role', 'worker')
  if (role !== 'worker' && role !== 'controller')
    throw new Fatal(`unsupported role "${role}"; supported roles are "controller" and "worker"`)
  await requireRunning(vars.socket)
  const etcd = localEtcd(vars, readPair(join(vars.etcdPki, 'ca')).crt)
  try {
    const { token, secret } = randomSecret(role)
    await new Objects(etcd).create(SECRETS, 'kube-system', secret)
    const server = `https://${address}:${role === 'controller' ? joinPort : port}`
    process.stdout.write(`${writeToken(role, { server, ca: readPair(join(vars.pki, 'ca')).crt, token })}\n`)
  } finally {
    etcd.close()
  }
}
