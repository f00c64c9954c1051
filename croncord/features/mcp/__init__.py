"""The Model Context Protocol (MCP) server, and its bridge to standard input and output."""

from croncord.protocol.cli_noun import Noun

NOUNS = {"mcp": Noun("croncord.features.mcp.cli", "connect an AI assistant through MCP")}
