// Usage: node tsc.mjs TSCONFIG FILE...
//
// Runs the TypeScript compiler's checks on exactly these files. The tsc command would also report errors in the exempt
// files that they import, and it refuses scripts without an extension.

import { dirname, resolve } from 'node:path';

import ts from 'typescript';

const [configPath, ...files] = process.argv.slice(2).map((path) => resolve(path));
const { config, error } = ts.readConfigFile(configPath, ts.sys.readFile);
const { options, errors } = ts.parseJsonConfigFileContent({ ...config, files }, ts.sys, dirname(configPath));

const realPaths = new Map(files.map((file) => [/\.[cm]?[jt]sx?$/.test(file) ? file : `${file}.js`, file]));
const host = ts.createCompilerHost(options);
host.readFile = (/** @type {string} */ name) => ts.sys.readFile(realPaths.get(name) ?? name);

const names = [...realPaths.keys()];
const program = ts.createProgram(names, options, host);
const diagnostics = ts.sortAndDeduplicateDiagnostics([
  ...(error ? [error] : errors),
  ...names.flatMap((name) => ts.getPreEmitDiagnostics(program, program.getSourceFile(name))),
]);
process.stdout.write(ts.formatDiagnostics(diagnostics, host));
process.exitCode = diagnostics.length > 0 ? 1 : 0;
