import { BinaryWriter } from '@bufbuild/protobuf/wire'
import { describe, expect, it } from 'vitest'
import {
  filesNamedInArgs,
  neededSettings,
  parseServerArguments,
} from '../../../../src/features/backups/import/node-args.ts'

const KEY = 'k3s.io/node-args'

/** Encodes the arguments annotation between other entries, in Kubernetes' protobuf format. */
const stored = (words: readonly string[]): Uint8Array => {
  const entry = new BinaryWriter().tag(1, 2).string(KEY).tag(2, 2).string(JSON.stringify(words)).finish()
  const all = new BinaryWriter().tag(1, 2).string('before').tag(12, 2).bytes(entry).tag(13, 2).string('after')
  return Buffer.concat([Buffer.from('k8s\0'), all.finish()])
}

describe('when muster imports an existing k3s cluster, the k3s server arguments', () => {
  const words = ['--cluster-cidr', '10.52.0.0/16', `--kubelet-arg`, 'x'.repeat(300)]

  it('are read from the Node object of a server, not of an agent', () => {
    expect(parseServerArguments([stored(['agent', '--v', '3']), stored(['server', ...words])])).toEqual(words)
    expect(parseServerArguments([stored(['agent'])])).toBeNull()
  })

  it('are read from the annotation of a JSON-encoded Node object', () => {
    const node = (annotations: object): Uint8Array =>
      Buffer.from(JSON.stringify({ metadata: { annotations } }))
    expect(parseServerArguments([node({}), node({ [KEY]: JSON.stringify(['server', ...words]) })])).toEqual(
      words,
    )
    expect(parseServerArguments([Buffer.from('k8s\0')])).toBeNull()
  })
})

describe('the muster settings derived from an imported k3s cluster', () => {
  it('keep the server arguments, except muster-managed and per-machine flags', () => {
    const words = [
      ...[
        '--cluster-init',
        '--cluster-cidr',
        '10.52.0.0/16',
        '--token',
        '********',
        '--node-ip',
        '192.0.2.1',
      ],
      ...['--disable', 'traefik', '--disable', 'servicelb', '--kubelet-arg', '--v=2', '-t', '********'],
      ...[
        '--etcd-s3-secret-key',
        '********',
        '--write-kubeconfig-mode',
        '644',
        '--tls-san',
        'k3s.example.org',
      ],
    ]
    expect(neededSettings(words, false)).toEqual({
      args: [
        '--cluster-cidr=10.52.0.0/16',
        '--disable=traefik',
        '--disable=servicelb',
        '--kubelet-arg=--v=2',
        '--tls-san=k3s.example.org',
      ],
    })
  })

  it('contain `flannel: none` and `registry: true` if k3s ran with `--flannel-backend none` and `--embedded-registry`', () => {
    const words = ['--flannel-backend', 'none', '--embedded-registry', 'true', '--disable-network-policy']
    expect(neededSettings(words, false)).toEqual({
      flannel: 'none',
      registry: true,
      args: ['--disable-network-policy'],
    })
    expect(neededSettings(['--flannel-backend', 'wireguard-native'], false)).toEqual({})
  })

  it('list the files that the k3s arguments refer to, such as an audit policy, but not log files or sockets', () => {
    const server = '/var/lib/rancher/k3s/server'
    expect(
      filesNamedInArgs([
        `--kube-apiserver-arg=audit-policy-file=${server}/audit.yaml`,
        `--kube-apiserver-arg=audit-log-path=${server}/logs/audit.log`,
        '--container-runtime-endpoint=/run/crio/crio.sock',
        '--resolv-conf=/etc/k3s-resolv.conf',
        '--cluster-cidr=10.52.0.0/16',
        '--kube-apiserver-arg=oidc-issuer-url=https://id.example.org/shop',
      ]),
    ).toEqual([`${server}/audit.yaml`, '/etc/k3s-resolv.conf'])
  })

  it('enable secrets encryption if k3s has an encryption key', () => {
    expect(neededSettings([], true)).toEqual({ args: ['--secrets-encryption'] })
    expect(neededSettings(['--secrets-encryption', 'true'], true)).toEqual({
      args: ['--secrets-encryption=true'],
    })
  })
})
