/** `k0s backup`, `restore`, `kubeconfig admin` and `reset`. */
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { hostname, tmpdir } from 'node:os'
import { join } from 'node:path'
import { Fatal, goErrorText } from '../kubernetes/log.ts'
import type { K0sFlags } from './command-line.ts'
import { localEtcd } from './controller-etcd.ts'
import { kubeconfig, readPair } from './pki.ts'
import { configIn, configPath, nodeConfig, varsOf } from './settings.ts'
import { requireRunning } from './status.ts'

const SNAPSHOT = 'etcd-snapshot.db'

const CONFIG = 'k0s.yaml'

/** Archives the datastore, the CAs and the configuration. Like k0s, it works in TMPDIR. */
export async function backup(flags: K0sFlags): Promise<void> {
  const vars = varsOf(flags)
  const directory = flags.text('save-path')
  if (directory === '' || !existsSync(directory))
    throw new Fatal(`the save-path directory (${directory}) does not exist`)
  await requireRunning(vars.socket)
  const etcd = localEtcd(vars, readPair(join(vars.etcdPki, 'ca')).crt)
  const temporary = mkdtempSync(join(tmpdir(), 'k0s-backup'))
  try {
    const stamp = new Date().toISOString().replace(/:/g, '_').slice(0, 19)
    await etcd.snapshot(join(temporary, SNAPSHOT))
    cpSync(vars.pki, join(temporary, 'pki'), { recursive: true })
    cpSync(configPath(flags), join(temporary, CONFIG))
    const archive = join(directory, `k0s_backup_${stamp}_000Z.tar.gz`)
    execFileSync('tar', ['-czf', archive, '-C', temporary, SNAPSHOT, 'pki', CONFIG])
  } finally {
    etcd.close()
    rmSync(temporary, { recursive: true, force: true })
  }
}

/**
 * Requires a stopped k0s without a datastore. The member gets the address of the machine that made the backup,
 * because k0s reads it from the archived configuration.
 */
export async function restore(flags: K0sFlags): Promise<void> {
  const vars = varsOf(flags)
  const [archive = ''] = flags.rest
  const isRunning = await requireRunning(vars.socket).then(
    () => true,
    () => false,
  )
  if (isRunning) throw new Fatal('k0s seems to be running! k0s must be down during the restore operation.')
  if (!existsSync(archive)) throw new Fatal(`given file ${archive} does not exist`)
  const temporary = mkdtempSync(join(tmpdir(), 'k0s-backup'))
  try {
    execFileSync('tar', ['-xzf', archive, '-C', temporary])
    const peerUrl = `https://${configIn(join(temporary, CONFIG)).peerAddress}:2380`
    const name = hostname()
    const member = [`--name=${name}`, `--data-dir=${vars.etcd}`, `--initial-advertise-peer-urls=${peerUrl}`]
    const args = [
      'snapshot',
      'restore',
      join(temporary, SNAPSHOT),
      ...member,
      `--initial-cluster=${name}=${peerUrl}`,
    ]
    execFileSync('etcdctl', args, {
      env: { ...process.env, ETCDCTL_API: '3' },
      stdio: ['ignore', 'inherit', 'inherit'],
    })
    cpSync(join(temporary, 'pki'), vars.pki, { recursive: true })
  } catch (error) {
    throw new Fatal(`failed to restore on step \`etcd\`: ${goErrorText(error)}`)
  } finally {
    rmSync(temporary, { recursive: true, force: true })
  }
}

export async function kubeconfigAdmin(flags: K0sFlags): Promise<void> {
  const { pki } = varsOf(flags)
  const { address, port } = nodeConfig(flags)
  if (!existsSync(join(pki, 'admin.crt')))
    throw new Fatal(
      `admin PKI file "${join(pki, 'admin.crt')}" not found, check if the control plane is initialized on this node`,
    )
  const config = kubeconfig(
    `https://${address}:${port}`,
    readPair(join(pki, 'ca')).crt,
    readPair(join(pki, 'admin')),
  )
  process.stdout.write(config)
}

export async function reset(flags: K0sFlags): Promise<void> {
  const { data, socket } = varsOf(flags)
  const isRunning = await requireRunning(socket).then(
    () => true,
    () => false,
  )
  if (isRunning) throw new Fatal('k0s seems to be running! please stop k0s before reset')
  rmSync(data, { recursive: true, force: true })
  mkdirSync(data, { recursive: true })
}
