import 'reflect-metadata'
import { KeyObject, X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import { get } from 'node:https'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { X509CertificateGenerator } from '@peculiar/x509'
import { execa } from 'execa'
import { expect, it, onTestFinished } from 'vitest'
import { parse } from 'yaml'
import { writePrivate } from '../../../lab/k0s/pki.ts'
import { currentUserAtHost } from '../../../src/cli/framework/cluster-command.ts'
import { ACCESS_ROUTES } from '../../../src/features/access/api.ts'
import { registerWithProxy } from '../../../src/features/access/cli/proxy.ts'
import { meshOnlyCluster } from '../../../src/host/distribution/datastore-problems.ts'
import { NOW } from '../../cli/run.ts'
import { type Site, startSite } from './site.ts'

const RBAC = '/apis/rbac.authorization.k8s.io/v1'
const BINDINGS = `${RBAC}/clusterrolebindings`
const MAIN = join(import.meta.dirname, '../../../src/main.ts')
const MINUTE = 60_000

const nameFor = (by: string): string => ACCESS_ROUTES.credential.request.parse({ by }).by

async function credentialOf(site: Site, context: string) {
  const { stdout, stderr } = await site.muster(`${context} exec-credential`)
  expect(stderr).toBe('')
  const { status } = JSON.parse(stdout)
  return {
    certificate: new X509Certificate(status.clientCertificateData),
    expiry: Date.parse(status.expirationTimestamp),
  }
}

it.each([
  ['operator', 'cluster-admin'],
  ['reader', 'muster:view-without-logs'],
] as const)(
  'a user with a key of the role "%s" gets a one-hour Kubernetes client certificate that grants the ClusterRole %s',
  async (role, clusterRole) => {
    const site = await startSite()
    const before = Date.now() - 1_000
    const { certificate, expiry } = await credentialOf(site, role)
    const group = `muster:${role}s`
    const { id } = site.keys[role]
    expect(certificate.subject).toBe(
      `O=${group}\nO=muster:${id}\nCN=muster:${id}:${nameFor(currentUserAtHost())}`,
    )
    const issued = certificate.validToDate.getTime() - 60 * MINUTE
    expect(issued).toBeGreaterThanOrEqual(before)
    expect(issued).toBeLessThanOrEqual(Date.now())
    expect(certificate.validFromDate.getTime()).toBe(issued - 10 * MINUTE)
    // The laptop's clock, NOW, differs from the server's clock.
    expect(expiry).toBe(NOW.getTime() + 50 * MINUTE)
    expect([...site.objects.values()]).toMatchObject([
      { roleRef: { name: clusterRole }, subjects: [{ kind: 'Group', name: group }] },
    ])
  },
)

it('a reader key gets access to pod logs outside kube-system, unless the muster:readers ClusterRoleBinding has no subjects', async () => {
  const site = await startSite()
  const items = ['kube-system', 'shop'].map((name) => ({ metadata: { name } }))
  site.objects.set('/api/v1/namespaces?fieldSelector=status.phase=Active', { items })
  site.objects.set(`${RBAC}/clusterroles/view`, {
    rules: [{ verbs: ['get'], resources: ['pods', 'pods/log', 'events'] }],
  })
  const bindings = () => [...site.objects.keys()].filter((path) => path.includes('/rolebindings/'))
  site.objects.set(`${BINDINGS}/muster:readers`, { roleRef: { name: 'muster:view-without-logs' } })
  await credentialOf(site, 'reader')
  expect(bindings()).toEqual([])
  site.objects.delete(`${BINDINGS}/muster:readers`)
  await credentialOf(site, 'reader')
  expect(bindings()).toEqual([`${RBAC}/namespaces/shop/rolebindings/muster:readers`])
  expect([...site.objects.values()]).toContainEqual({
    metadata: { name: 'muster:view-without-logs' },
    rules: [{ verbs: ['get'], resources: ['pods'] }],
  })
})

it('`muster exec-credential` works while the Kubernetes API is down, but fails once the caller’s key is removed from the cluster', async () => {
  const site = await startSite()
  site.objects.set(`${BINDINGS}/muster:readers`, { subjects: [] })
  await credentialOf(site, 'reader')
  expect([...site.objects.values()]).toEqual([{ subjects: [] }])
  site.api.close()
  expect(await site.muster('reader exec-credential')).toEqual({
    code: 0,
    stdout: expect.stringContaining('BEGIN CERTIFICATE'),
    stderr: expect.stringContaining('could not check your role'),
  })
  site.member.authorize({})
  expect(await site.muster('reader exec-credential')).toEqual({
    code: 1,
    stdout: '',
    stderr: expect.stringContaining('or was removed'),
  })
})

it('the user name in a Kubernetes client certificate is sanitised, so that a client cannot inject a group or another operator key’s ID', () => {
  expect(nameFor('anna@laptop.example')).toBe('anna@laptop.example')
  expect(nameFor('x,O=system:masters\n')).toBe('x_O_system_masters_')
  expect(nameFor(`12D3KooW${'a'.repeat(44)}`)).toHaveLength(40)
})

it('requests for Kubernetes client certificates are rate-limited per operator key', async () => {
  const site = await startSite()
  const route = site.member.daemon.featureRoutes().find(({ path }) => path.endsWith('/credential'))
  const reader = { id: site.keys.reader.id, role: 'reader' } as const
  for (let count = 0; count < 200; count++) {
    site.adminKubeconfig.mockRejectedValueOnce(meshOnlyCluster())
    await route?.handle({} as never, new AbortController().signal, false, reader)
  }
  expect((await site.muster('reader exec-credential')).stderr).toContain(
    'more than 4 Kubernetes certificates',
  )
  await credentialOf(site, 'operator')
})

it('muster can sign Kubernetes client certificates with the RSA CA key of a k0s cluster', async () => {
  const site = await startSite('k0s')
  const rsa = {
    name: 'RSASSA-PKCS1-v1_5',
    hash: 'SHA-256',
    modulusLength: 2_048,
    publicExponent: Uint8Array.of(1, 0, 1),
  }
  const keys = await crypto.subtle.generateKey(rsa, true, ['sign', 'verify'])
  const ca = await X509CertificateGenerator.createSelfSigned(
    { name: 'CN=kubernetes-ca', keys, signingAlgorithm: rsa },
    crypto,
  )
  writePrivate(join(site.directory, 'pki/ca.crt'), ca.toString('pem'))
  writePrivate(
    join(site.directory, 'pki/ca.key'),
    KeyObject.from(keys.privateKey).export({ type: 'pkcs1', format: 'pem' }).toString(),
  )
  const { certificate } = await credentialOf(site, 'operator')
  expect([certificate.issuer, certificate.verify(KeyObject.from(keys.publicKey))]).toEqual([
    'CN=kubernetes-ca',
    true,
  ])
})

it('the kubeconfig from `muster kubeconfig --exec` reaches the API server through a local proxy, without embedded credentials', async () => {
  const site = await startSite()
  const {
    clusters: [{ cluster }],
    users: [{ user }],
  } = parse((await site.muster('reader kubeconfig --exec')).stdout)
  expect(Object.keys(user)).toEqual(['exec'])
  const [{ name, value }] = user.exec.env
  const { stdout } = await execa(process.execPath, [MAIN, ...user.exec.args], { env: { [name]: value } })
  const proxy = await registerWithProxy(new URL(cluster.server).hostname, process.pid)
  onTestFinished(() => void (proxy && process.kill(proxy)))
  const { clientCertificateData: cert, clientKeyData: key } = JSON.parse(stdout).status
  const ca = Buffer.from(cluster['certificate-authority-data'], 'base64')
  const whoami = () =>
    once(
      get(`${cluster.server}/whoami`, {
        cert,
        key,
        ca,
        servername: cluster['tls-server-name'],
        agent: false,
      }),
      'response',
    )
  expect(await json((await whoami())[0])).toEqual({
    O: ['muster:readers', `muster:${site.keys.reader.id}`],
    CN: `muster:${site.keys.reader.id}:${nameFor(currentUserAtHost())}`,
  })
  site.member.authorize({})
  await expect(whoami()).rejects.toMatchObject({ code: 'ECONNRESET' })
})

it('`muster kubeconfig --exec --address lan` prints a kubeconfig with the API server’s own URL instead of a local proxy’s URL', async () => {
  const site = await startSite()
  expect(parse((await site.muster('reader kubeconfig --exec --address lan')).stdout)).toMatchObject({
    clusters: [{ cluster: { server: site.server } }],
    users: [{ user: { exec: { command: 'muster', args: ['--cluster', 'reader', 'exec-credential'] } } }],
  })
  expect(site.adminKubeconfig).toHaveBeenCalledWith('lan')
})

it('`muster kubectl` passes its arguments to kubectl, exits with kubectl’s exit code, and deletes the temporary kubeconfig', async () => {
  const site = await startSite()
  const args = 'exec shop -- ls --version --cluster x'
  const kubectl = () => site.muster(`operator kubectl ${args}`, { env: { PATH: site.directory } })
  expect((await kubectl()).stderr).toContain('cannot run kubectl (ENOENT)')
  const script = `#!/bin/sh\n[ "$*" = '${args}' ] && [ -s "$KUBECONFIG" ] && /bin/ln -s "$KUBECONFIG" "$PATH/used" && exit 7`
  writeFileSync(join(site.directory, 'kubectl'), script, { mode: 0o755 })
  expect((await kubectl()).code).toBe(7)
  expect(existsSync(join(site.directory, 'used'))).toBe(false)
})

it('remote commands such as `muster kubectl` exit with 1 and say why if the cluster runs no Kubernetes', async () => {
  const site = await startSite()
  const expectErrors = async (message: string): Promise<void> => {
    for (const command of ['kubeconfig --exec', 'kubectl get pods', 'exec-credential', 'forward svc/web:80'])
      expect(await site.muster(`operator ${command}`)).toEqual({
        code: 1,
        stdout: '',
        stderr: expect.stringContaining(message),
      })
  }
  site.adminKubeconfig.mockRejectedValue(meshOnlyCluster())
  await expectErrors(meshOnlyCluster().problem.message)
})

it('`muster kubectl` exits with 1 and suggests `kubeconfig --exec` for a kubectl command that modifies the temporary kubeconfig', async () => {
  const site = await startSite()
  writeFileSync(join(site.directory, 'kubectl'), '#!/bin/sh\n[ $1 = ns ] && echo >>"$KUBECONFIG"', {
    mode: 0o755,
  })
  for (const args of ['config set-context --current --namespace=trial', 'ns trial'])
    expect(await site.muster(`operator kubectl ${args}`, { env: { PATH: site.directory } })).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('kubeconfig --exec'),
    })
})
