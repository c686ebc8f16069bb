import type { Command } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { addBundleCheck } from './check.ts'
import { addBundleFetch } from './fetch.ts'
import { addBundleLoad } from './load.ts'
import { addBundleMake } from './make.ts'

const HELP = `
On a computer with internet, with the configuration file of the machines:
  muster bundle make my-cluster.yaml
At the site, on one machine, which gives it to all others:
  sudo muster bundle load /media/stick/shop-12-v1.33.10+k3s1.tar`

export function addBundle(program: Command, context: Context): Command {
  const bundle = program
    .command('bundle')
    .usage('<verb> [options]')
    .commandsGroup('Verbs:')
    .helpCommand(false)
    .summary('pack all that a site without internet needs into one file')
    .description(
      'One file with everything that a site without internet needs: muster, k3s, k0s or etcd, container images, operating systems.',
    )
    .addHelpText('after', HELP)
  addBundleMake(bundle, context)
  addBundleCheck(bundle, context)
  addBundleLoad(bundle, context)
  addBundleFetch(bundle, context)
  return bundle
}
