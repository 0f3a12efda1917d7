# Reads the names of all files of the repository, and checks these references in them:
#   - in a page, each relative link, with its anchor
#   - in any file, each path of a page from the repository's root, with its anchor
#   - in a test, the page and the heading that it gives to testbed.Commands
# It also checks that the index links to each page. The index of the runbooks is the table of alerts.

function fail(message) { print message; failed = 1 }

function refer(target) {
	if (seen[file, number, target]++) return
	targets[++count] = target
	places[count] = file ":" number
}

# anchor returns GitHub's anchor for a heading.
function anchor(heading) {
	heading = tolower(heading)
	gsub(/[^a-z0-9 _-]/, "", heading)
	gsub(/ /, "-", heading)
	return heading
}

# link notes a link of the current page.
function link(target,    path) {
	if (target ~ /^[a-z]+:/) return
	path = "/" file
	if (target !~ /^#/) sub(/[^\/]*$/, "", path)
	path = path target
	while (sub(/\/[^\/]+\/\.\.\//, "/", path)) continue
	sub(/\/$/, "", path)
	refer(path = substr(path, 2))
	if (file == contents || path ~ /^docs\/runbooks\//) listed[path] = 1
}

function markdown(text,    name) {
	if (text ~ /^ *```/) fenced = !fenced
	if (fenced) return
	if (match(text, /^#+ /)) {
		name = file "#" anchor(substr(text, RLENGTH + 1))
		exists[repeats[name] ? name "-" repeats[name] : name] = exists[file ": " text] = 1
		repeats[name]++
	}
	if (match(text, /^\[[a-z0-9-]+\]: /)) {
		exists[file ": " substr(text, 1, RLENGTH - 2)] = 1
		link(substr(text, RLENGTH + 1))
	}
	gsub(/`[^`]*`/, "", text)
	while (match(text, /\]\([^) ]+\)|\]\[[a-z][a-z0-9-]*\]/)) {
		name = substr(text, RSTART + 1, RLENGTH - 1)
		text = substr(text, RSTART + RLENGTH)
		if (name ~ /^\[/) refer(file ": " name)
		else link(substr(name, 2, length(name) - 2))
	}
}

function paths(text,    quoted) {
	if (match(text, /[Cc]ommands\([a-z.]+, "[^"]+\.md"(, "[^"]+")?/)) {
		split(substr(text, RSTART, RLENGTH), quoted, "\"")
		refer("docs/" quoted[2] (quoted[4] == "" ? "" : ": ## " quoted[4]))
	}
	gsub(/https:\/\/github\.com\/nomad-kubelet\/nomad-kubelet\/blob\/main\//, "", text)
	gsub(/https?:\/\/[^ )]*/, "", text)
	while (match(text, /(docs|examples)\/[A-Za-z0-9\/_-]+\.(md|png)(#[a-z0-9_-]+)?/)) {
		refer(substr(text, RSTART, RLENGTH))
		text = substr(text, RSTART + RLENGTH)
	}
}

BEGIN { contents = "docs/README.md" }

{
	file = $0
	fenced = number = 0
	isPage = file ~ /\.md$/ && file !~ /\/testdata\//
	while ((status = (getline line <file)) > 0) {
		number++
		if (isPage) markdown(line)
		if (line ~ /\.(md|png)/) paths(line)
	}
	close(file)
	if (status < 0) next # deleted, but not committed yet
	if (isPage && file ~ /^docs\// && file != contents) pages[file] = 1
	do exists[file] = 1; while (sub(/\/[^\/]*$/, "", file))
}

END {
	for (i = 1; i <= count; i++)
		if (!(targets[i] in exists)) fail(places[i] ": refers to " targets[i] ", which does not exist")
	for (file in pages)
		if (!(file in listed)) fail(file ": add a link to it in " contents)
	exit failed
}
